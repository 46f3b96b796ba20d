package kafka

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// idempotentBatch returns one record of producer 7.
func idempotentBatch(sequence int32) []byte {
	r := kmsg.Record{}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	b := kmsg.RecordBatch{Magic: 2, NumRecords: 1, ProducerID: 7, FirstSequence: sequence, Records: r.AppendTo(nil)}
	encoded := b.AppendTo(nil)
	b.Length, b.CRC = int32(len(encoded)-12), int32(crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

// produceOn sends a batch to the first partition of "orders", and returns that partition's error.
func produceOn(t *testing.T, conn net.Conn, batch []byte) error {
	t.Helper()
	req := &kmsg.ProduceRequest{Version: 7, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: "orders", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
	}}
	_, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1))
	check(t, err)
	var size uint32
	check(t, binary.Read(conn, binary.BigEndian, &size))
	frame, resp := make([]byte, size), kmsg.ProduceResponse{Version: req.Version}
	_, err = io.ReadFull(conn, frame)
	check(t, err)
	check(t, resp.ReadFrom(frame[4:]))
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

func TestRestore_AProducerSkipsLostBatchesButNotRefusedOnes(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", b.addr)
		check(t, err)
		check(t, conn.SetDeadline(time.Now().Add(await.Limit)))
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	check(t, produceOn(t, dial(), idempotentBatch(0)))
	b.move()
	b.createTopic("writable", 1)

	conn, corrupt := dial(), idempotentBatch(5)
	corrupt[len(corrupt)-2] ^= 1
	if err := produceOn(t, conn, corrupt); !kerr.IsRetriable(err) {
		t.Fatalf("the corrupt batch got %v", err)
	}
	if err := produceOn(t, conn, idempotentBatch(6)); !errors.Is(err, kerr.NotEnoughReplicas) {
		t.Fatalf("the batch after a refused one got %v", err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatalf("the connection stays open: %v", err)
	}
	conn = dial()
	check(t, produceOn(t, conn, idempotentBatch(5)))
	check(t, produceOn(t, conn, idempotentBatch(6)))
	if err := produceOn(t, conn, idempotentBatch(9)); !errors.Is(err, kerr.OutOfOrderSequenceNumber) {
		t.Errorf("a second gap got %v", err)
	}
}
