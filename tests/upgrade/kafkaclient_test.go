package upgrade

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// askKafka sends a request to the leader.
func askKafka[R kmsg.Response](d *deployment, req kmsg.Request) R {
	d.t.Helper()
	r, err := tryKafka[R](d, req)
	check(d.t, err)
	return r
}

// tryKafka is askKafka, but returns the error if the connection fails before the response begins.
func tryKafka[R kmsg.Response](d *deployment, req kmsg.Request) (none R, err error) {
	d.t.Helper()
	conn, err := dialKafka(d)
	if err != nil {
		return none, err
	}
	defer conn.Close()
	return exchange[R](conn, req)
}

// A kafkaConn is a connection to the leader's Kafka port.
type kafkaConn struct {
	net.Conn
	t *testing.T
}

func dialKafka(d *deployment) (kafkaConn, error) {
	conn, err := net.DialTimeout("tcp", d.Nodes[d.leader()].KafkaAddr, await.Limit)
	return kafkaConn{conn, d.t}, err
}

// exchange is tryKafka on an open connection.
func exchange[R kmsg.Response](conn kafkaConn, req kmsg.Request) (none R, err error) {
	t := conn.t
	t.Helper()
	check(t, conn.SetDeadline(time.Now().Add(await.Limit)))
	if _, err := conn.Write(new(kmsg.RequestFormatter).AppendRequest(nil, req, 1)); err != nil {
		return none, err
	}
	var header struct{ Size, CorrelationID int32 }
	if err := binary.Read(conn, binary.BigEndian, &header); err != nil {
		return none, err
	}
	body := make([]byte, header.Size-4)
	_, err = io.ReadFull(conn, body)
	check(t, err)
	if req.IsFlexible() {
		body = body[1:] // the header's empty list of tagged fields
	}
	resp := req.ResponseKind()
	check(t, resp.ReadFrom(body))
	return resp.(R), nil
}

// callKafka is askKafka for a request that must succeed. Like a Kafka client, it repeats it after a retriable error.
func callKafka[R kmsg.Response](d *deployment, req kmsg.Request, code func(R) int16) (r R) {
	d.t.Helper()
	await.Until(d.t, kmsg.NameForKey(req.Key())+" succeeds", func() (err error) {
		if r, err = tryKafka[R](d, req); d.repairing && errors.Is(err, syscall.ECONNRESET) {
			return err
		}
		check(d.t, err)
		err = kerr.ErrorForCode(code(r))
		if kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions) {
			return err
		}
		return await.Permanent(err)
	})
	return r
}

// encodeBatch completes b, which names the producer, with a record for each value.
func encodeBatch(b kmsg.RecordBatch, values ...string) []byte {
	b.FirstTimestamp, b.MaxTimestamp = 1000, 1000
	b.NumRecords, b.LastOffsetDelta = int32(len(values)), int32(len(values)-1)
	for i, value := range values {
		r := kmsg.Record{OffsetDelta: int32(i), Key: []byte("k"), Value: []byte(value)}
		r.Headers = []kmsg.Header{{Key: "h"}}
		b.Records = appendRecord(b.Records, r)
	}
	return sealBatch(b)
}

// appendRecord encodes a record of less than 64 bytes.
func appendRecord(dst []byte, r kmsg.Record) []byte {
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	return r.AppendTo(dst)
}

// sealBatch encodes b with its format version, length and checksum.
func sealBatch(b kmsg.RecordBatch) []byte {
	const lengthEnd, crcEnd = 12, 21
	b.Magic = 2
	b.Length = int32(len(b.AppendTo(nil)) - lengthEnd)
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	return b.AppendTo(nil)
}

func kafkaTopicID(d *deployment, topic string) [16]byte {
	d.t.Helper()
	return callKafka(d, &kmsg.MetadataRequest{Version: 10, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}},
		func(r *kmsg.MetadataResponse) int16 { return r.Topics[0].ErrorCode }).Topics[0].TopicID
}

// produceKafka sends a batch, as part of x unless that is nil, and returns its offset.
func produceKafka(d *deployment, x *transaction, topic string, partition int32, batch []byte) int64 {
	d.t.Helper()
	var transactionalID *string
	version := int16(8)
	if x != nil {
		transactionalID, version = &x.id, x.version(8, 12)
	}
	r := callKafka(d, &kmsg.ProduceRequest{
		Version: version, TransactionID: transactionalID, Acks: -1, TimeoutMillis: 60_000,
		Topics: []kmsg.ProduceRequestTopic{{
			Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}},
		}},
	}, func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	return r.Topics[0].Partitions[0].BaseOffset
}

// fetchKafka reads from an offset that has a record, committed or not.
func fetchKafka(d *deployment, topic string, partition int32, offset int64) kmsg.FetchResponseTopicPartition {
	d.t.Helper()
	r := callKafka(d, &kmsg.FetchRequest{
		Version: 4, ReplicaID: -1, MinBytes: 1, MaxBytes: 1 << 20, MaxWaitMillis: 60_000,
		Topics: []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{
			{Partition: partition, FetchOffset: offset, PartitionMaxBytes: 1 << 20},
		}}},
	}, func(r *kmsg.FetchResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	return r.Topics[0].Partitions[0]
}

// offsetAtTime returns the first offset of partition 0 whose timestamp is at least timeMs, or -1.
func offsetAtTime(d *deployment, topic string, timeMs int64) int64 {
	d.t.Helper()
	r := callKafka(d, &kmsg.ListOffsetsRequest{
		Version: 7, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic:      topic,
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: timeMs}},
		}},
	}, func(r *kmsg.ListOffsetsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	return r.Topics[0].Partitions[0].Offset
}
