package cluster

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// requestTimedOut is the error code that leaves the outcome of a Produce open.
const requestTimedOut = 7

// askKafka makes one request, of a version without tagged fields, on a new connection. After an error the response is
// empty.
func askKafka(ctx context.Context, addr string, req kmsg.Request) (kmsg.Response, error) {
	resp := req.ResponseKind()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return resp, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := conn.Write(new(kmsg.RequestFormatter).AppendRequest(nil, req, 1)); err != nil {
		return resp, err
	}
	var header struct{ Size, Correlation uint32 }
	if err := binary.Read(conn, binary.BigEndian, &header); err != nil {
		return resp, err
	}
	body := make([]byte, header.Size-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return resp, err
	}
	return resp, resp.ReadFrom(body)
}

// smallProduce has one message of 100 bytes.
func smallProduce(topic string) kmsg.Request {
	record := kmsg.Record{Value: make([]byte, 100)}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	batch := kmsg.RecordBatch{Magic: 2, ProducerID: -1, NumRecords: 1, Records: record.AppendTo(nil)}
	const lengthEnd, crcEnd = 12, 21
	draft := batch.AppendTo(nil)
	batch.Length = int32(len(draft) - lengthEnd)
	batch.CRC = int32(crc32.Checksum(draft[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
	return &kmsg.ProduceRequest{Version: 7, Acks: -1, Topics: []kmsg.ProduceRequestTopic{{
		Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch.AppendTo(nil)}},
	}}}
}

// fetchFromStart waits for 1 MiB, as long as the broker allows.
func fetchFromStart(topic string) kmsg.Request {
	return &kmsg.FetchRequest{
		Version: 4, MaxWaitMillis: 600_000, MinBytes: 1 << 20, MaxBytes: 1 << 20, Topics: []kmsg.FetchRequestTopic{{
			Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}},
		}},
	}
}

func offsetCommit(topic string) kmsg.Request {
	return &kmsg.OffsetCommitRequest{Version: 2, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1),
	}}}
}

// commitKafkaOffset creates a Kafka group with an offset in a topic. The tests of Kafka groups are in tests/ports/kafka.
func (r *rig) commitKafkaOffset(topic string) {
	r.t.Helper()
	r.do("commit a Kafka offset", func(ctx context.Context) error {
		_, err := askKafka(ctx, r.Node(r.Leader()).KafkaAddr, offsetCommit(topic))
		return err
	})
}
