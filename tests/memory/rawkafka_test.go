package memory

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/await"
)

// These versions name topics, allow every codec, and have no tagged fields in their headers.
const (
	produceVersion = 8
	fetchVersion   = 11
)

type kafkaConn struct{ net.Conn }

func connectKafka(ctx context.Context, addr string) (rawConn, error) {
	socket, err := rawDial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := kafkaConn{socket}
	return c, c.call(new(kmsg.ApiVersionsRequest), new(kmsg.ApiVersionsResponse))
}

func kafkaError(code int16) error {
	err := kerr.ErrorForCode(code)
	if errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, kerr.PolicyViolation) {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	return err
}

func encodeKafka(request kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("crowd")).AppendRequest(nil, request, 0)
}

func (c kafkaConn) call(request kmsg.Request, response kmsg.Response) error {
	if err := c.send(encodeKafka(request)); err != nil {
		return err
	}
	response.SetVersion(request.GetVersion())
	return c.receive(response)
}

func (c kafkaConn) send(request []byte) error {
	_, err := c.Write(request)
	return err
}

// readHeader returns the size of the next response's body.
func (c kafkaConn) readHeader() (int64, error) {
	var header struct{ Size, CorrelationID int32 }
	err := binary.Read(c, binary.BigEndian, &header)
	return int64(header.Size) - 4, err
}

func (c kafkaConn) receive(response kmsg.Response) error {
	size, err := c.readHeader()
	if err != nil {
		return err
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c, body); err != nil {
		return err
	}
	return response.ReadFrom(body)
}

// fetchRequest asks for the start of a topic's first partitions.
func fetchRequest(topic string, partitions int) *kmsg.FetchRequest {
	request := kmsg.NewPtrFetchRequest()
	request.Version, request.MaxWaitMillis, request.MinBytes, request.MaxBytes = fetchVersion, 5000, 1, 4*mib
	request.Topics = []kmsg.FetchRequestTopic{{Topic: topic}}
	for i := range partitions {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.PartitionMaxBytes = int32(i), request.MaxBytes
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, p)
	}
	return request
}

func (c kafkaConn) beginBacklog(topic, _ string) error {
	const largestEmptyResponse = 200
	for {
		if err := c.send(encodeKafka(fetchRequest(topic, 1))); err != nil {
			return err
		}
		size, err := c.readHeader()
		if err != nil || size > largestEmptyResponse {
			return err
		}
		if _, err := io.CopyN(io.Discard, c, size); err != nil {
			return err
		}
	}
}

func (kafkaConn) encodePublish(topic string, value []byte) ([]byte, error) {
	return encodeProduce(topic, 0, 1, kafkaRecords(value)), nil
}

func kafkaRecords(values ...[]byte) (records []byte) {
	for i, value := range values {
		record := kmsg.Record{OffsetDelta: int32(i), Value: value}
		record.Length = int32(len(record.AppendTo(nil)) - 1) // a length of 0 takes one byte
		records = record.AppendTo(records)
	}
	return records
}

// encodeProduce returns a request with one batch of count records, which the codec has compressed.
func encodeProduce(topic string, codec int16, count int32, records []byte) []byte {
	const lengthEnd, checksumEnd = 12, 21
	now := time.Now().UnixMilli()
	batch := (&kmsg.RecordBatch{
		Magic: 2, Attributes: codec, LastOffsetDelta: count - 1, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: count, Records: records,
	}).AppendTo(nil)
	checksum := crc32.Checksum(batch[checksumEnd:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(batch[lengthEnd-4:], uint32(len(batch)-lengthEnd))
	binary.BigEndian.PutUint32(batch[checksumEnd-4:], checksum)
	return encodeKafka(&kmsg.ProduceRequest{
		Version: produceVersion, Acks: -1, TimeoutMillis: int32(await.Limit.Milliseconds()),
		Topics: []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}},
	})
}

func (c kafkaConn) awaitStored() error {
	response := kmsg.ProduceResponse{Version: produceVersion}
	if err := c.receive(&response); err != nil {
		return err
	}
	return kafkaError(response.Topics[0].Partitions[0].ErrorCode)
}
