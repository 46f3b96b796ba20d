package kafka

import (
	"bytes"
	"io"
	"math"
	"runtime"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// smallTraffic sends one message of 1 KiB to each partition of a topic, and reads them in a fetch session. It encodes
// its requests beforehand and decodes no response, so that what is allocated meanwhile is the broker's.
type smallTraffic struct {
	producer *testConn
	consumer *sessionConsumer
	produce  []byte
	// offset is the consumer's position in every partition.
	offset   int64
	response []byte
}

func startSmallTraffic(b *testBroker, partitions int32) *smallTraffic {
	producer, batch := b.dial(), encode("none", values(strings.Repeat("v", 1024)))
	producer.create("orders", partitions)
	req, consumer := produceRequest("orders", 0, batch), b.dial().consume()
	req.Topics[0].Partitions = nil
	for p := range partitions {
		entry := kmsg.ProduceRequestTopicPartition{Partition: p, Records: batch}
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, entry)
		consumer.seek(p, 0)
	}
	consumer.useTopicID().poll()
	consumer.req.MinBytes, consumer.req.MaxWaitMillis = partitions*int32(len(batch)), 50_000
	return &smallTraffic{
		producer: producer, consumer: consumer, produce: producer.frame(req), response: make([]byte, 1<<20),
	}
}

func (s *smallTraffic) nextFetch() []byte {
	req := s.consumer.req
	req.Topics[0].Partitions = nil
	for index := range int32(len(s.consumer.next)) {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = index, s.offset, 1<<20
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	frame := s.consumer.frame(req)
	req.SessionEpoch++
	s.offset++
	return frame
}

func (s *smallTraffic) receive(c *testConn) []byte {
	must(io.ReadFull(c, s.response[:sizePrefixLen]))
	body := s.response[:be.Uint32(s.response)]
	must(io.ReadFull(c, body))
	return body
}

// garbage returns the mean bytes that are allocated for a Produce and its Fetch.
func (s *smallTraffic) garbage(t *testing.T, exchanges int) uint64 {
	fetches, value := make([][]byte, exchanges), bytes.Repeat([]byte("v"), 1024)
	for i := range fetches {
		fetches[i] = s.nextFetch()
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for _, fetch := range fetches {
		must(s.consumer.Write(fetch))
		must(s.producer.Write(s.produce))
		s.receive(s.producer)
		if n := bytes.Count(s.receive(s.consumer.testConn), value); n != len(s.consumer.next) {
			t.Fatalf("a response has %d messages, want %d", n, len(s.consumer.next))
		}
	}
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) / uint64(exchanges)
}

// The test measures the whole process, so it is not parallel. Background work and empty pools only add to a result, so
// the lowest one counts.
func TestSmallRequests_LeaveLittleGarbage(t *testing.T) {
	if raceEnabled {
		t.Skip("with the race detector, sync.Pool drops entries on purpose")
	}
	for name, c := range map[string]struct {
		partitions int32
		maxBytes   uint64
	}{"one partition": {1, 2200}, "many partitions": {40, 40 * 500}} {
		t.Run(name, func(t *testing.T) {
			b := &testBroker{t: t, dir: t.TempDir()}
			b.start()
			t.Cleanup(b.stop)
			traffic, lowest := startSmallTraffic(b, c.partitions), uint64(math.MaxUint64)
			for try := 0; try < 100 && lowest > c.maxBytes; try++ {
				lowest = min(lowest, traffic.garbage(t, 8))
			}
			t.Logf("a Produce and its Fetch allocate %d bytes", lowest)
			if lowest > c.maxBytes {
				t.Errorf("want at most %d", c.maxBytes)
			}
		})
	}
}
