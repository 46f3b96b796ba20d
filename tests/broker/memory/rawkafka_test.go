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

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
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
	if errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, kerr.PolicyViolation) ||
		errors.Is(err, kerr.InvalidCommitOffsetSize) {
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

func (c kafkaConn) beginBacklog(topic, _ string, partitions int) error {
	const emptyPartitionBytes = 42
	largestEmptyResponse := int64(200 + partitions*emptyPartitionBytes)
	request := encodeKafka(fetchRequest(topic, partitions))
	for {
		if err := c.send(request); err != nil {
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
	var b batch.Builder
	b.AddPlain(nil, value)
	return encodeProduce(topic, b.Finish(nil, batch.None)), nil
}

// encodeProduce returns a request with the messages of a native batch, whose body has Kafka's format.
func encodeProduce(topic string, native []byte) []byte {
	const lengthEnd, checksumEnd = 12, 21
	now, codec, count := time.Now().UnixMilli(), int16(native[1]), int32(batch.Count(native))
	records := (&kmsg.RecordBatch{
		Magic: 2, Attributes: codec, LastOffsetDelta: count - 1, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: count, Records: native[batch.HeaderLen:],
	}).AppendTo(nil)
	checksum := crc32.Checksum(records[checksumEnd:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(records[lengthEnd-4:], uint32(len(records)-lengthEnd))
	binary.BigEndian.PutUint32(records[checksumEnd-4:], checksum)
	return encodeKafka(&kmsg.ProduceRequest{
		Version: produceVersion, Acks: -1, TimeoutMillis: int32(await.Limit.Milliseconds()),
		Topics: []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}}},
	})
}

func (c kafkaConn) awaitStored() error {
	response := kmsg.ProduceResponse{Version: produceVersion}
	if err := c.receive(&response); err != nil {
		return err
	}
	return kafkaError(response.Topics[0].Partitions[0].ErrorCode)
}

// createGroup commits an offset for every partition.
func (c kafkaConn) createGroup(topic, group string) error {
	offsets := kmsg.OffsetCommitRequestTopic{Topic: topic}
	for i := range int32(widePartitions) {
		offsets.Partitions = append(offsets.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: i})
	}
	request := kmsg.OffsetCommitRequest{Version: 5, Group: group, Generation: -1}
	request.Topics = append(request.Topics, offsets)
	for {
		var response kmsg.OffsetCommitResponse
		if err := c.call(&request, &response); err != nil {
			return err
		}
		if err := kafkaError(response.Topics[0].Partitions[0].ErrorCode); !errors.Is(err, kerr.CoordinatorLoadInProgress) {
			return err
		}
		time.Sleep(retryPause)
	}
}

func (c kafkaConn) createTopic(name string) error {
	request := kmsg.CreateTopicsRequest{Version: 4, TimeoutMillis: int32(await.Limit.Milliseconds())}
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: widePartitions, ReplicationFactor: -1}}
	var response kmsg.CreateTopicsResponse
	if err := c.call(&request, &response); err != nil {
		return err
	}
	return kafkaError(response.Topics[0].ErrorCode)
}

func (c kafkaConn) findByTime(topic string, at time.Time) error {
	partitions := []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: at.UnixMilli()}}
	request := kmsg.ListOffsetsRequest{Version: 3, ReplicaID: -1}
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: partitions}}
	var response kmsg.ListOffsetsResponse
	if err := c.call(&request, &response); err != nil {
		return err
	}
	return kafkaError(response.Topics[0].Partitions[0].ErrorCode)
}
