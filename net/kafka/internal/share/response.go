package share

import (
	"cmp"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

type partitionID struct {
	topic [16]byte
	index int32
}

// noLeaderHint makes a client ask for metadata if it needs the leader. The listener replaces it if it can.
var noLeaderHint = kmsg.ShareFetchResponseTopicPartitionCurrentLeader{LeaderID: -1, LeaderEpoch: -1}

// responseBuilder builds the topics of a ShareFetch response, in which each partition appears once.
type responseBuilder struct {
	topics             []kmsg.ShareFetchResponseTopic
	topicPositions     map[[16]byte]int
	partitionPositions map[partitionID]int
	hasError           bool // a partition has an error
}

func newResponse() *responseBuilder {
	return &responseBuilder{topicPositions: map[[16]byte]int{}, partitionPositions: map[partitionID]int{}}
}

// ensurePartition adds a partition unless it is there. The result is valid until the next call.
func (b *responseBuilder) ensurePartition(id partitionID) *kmsg.ShareFetchResponseTopicPartition {
	if _, ok := b.topicPositions[id.topic]; !ok {
		b.topicPositions[id.topic] = len(b.topics)
		b.topics = append(b.topics, kmsg.ShareFetchResponseTopic{TopicID: id.topic})
	}
	t := &b.topics[b.topicPositions[id.topic]]
	if _, ok := b.partitionPositions[id]; !ok {
		b.partitionPositions[id] = len(t.Partitions)
		t.Partitions = append(t.Partitions, kmsg.ShareFetchResponseTopicPartition{
			Partition: id.index, CurrentLeader: noLeaderHint, Records: []byte{}, // the Java client stalls on null
		})
	}
	return &t.Partitions[b.partitionPositions[id]]
}

func (b *responseBuilder) fail(id partitionID, r refusal) {
	p := b.ensurePartition(id)
	p.ErrorCode, p.ErrorMessage, b.hasError = r.code, r.message, true
}

// failTopic fails the partitions of a topic that are in the session.
func (b *responseBuilder) failTopic(f *sessionTopic, r refusal) {
	for index, wanted := range f.partitionInSession {
		if wanted {
			b.fail(partitionID{f.id, int32(index)}, r)
			r.message = nil // only the first partition carries the message
		}
	}
}

var encoderPool = sync.Pool{New: func() any { return new(record.ShareFetchEncoder) }}

// addRecords encodes a topic's records into buf and adds them to the response. It returns the unused rest of buf.
func (b *responseBuilder) addRecords(buf []byte, h *topicRecords) []byte {
	sorted := make([]*workqueue.Record, len(h.records))
	for i := range sorted {
		sorted[i] = &h.records[i]
	}
	slices.SortFunc(sorted, func(a, b *workqueue.Record) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Sequence, b.Sequence))
	})
	e := encoderPool.Get().(*record.ShareFetchEncoder)
	defer encoderPool.Put(e)
	e.TopicUsesAppendTime = h.topic.Settings.Kafka.Get(metadata.ConfigTimestampType) == "LogAppendTime"
	e.Codec = h.codecSampler.codec
	for len(sorted) > 0 {
		index := sorted[0].Partition
		p := b.ensurePartition(partitionID{h.id, int32(index)})
		for ; len(sorted) > 0 && sorted[0].Partition == index; sorted = sorted[1:] {
			buf, p.AcquiredRecords = e.Add(buf, &sorted[0].Stored), appendAcquired(p.AcquiredRecords, sorted[0])
		}
		p.Records = e.FinishBatch(buf)
		buf = p.Records[len(p.Records):]
	}
	h.worker.DropContent(h.records)
	return buf
}

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// appendAcquired adds a record's offset to ranges. It extends the last range if the offset follows it and has the same
// delivery count.
func appendAcquired(ranges []acquiredRange, r *workqueue.Record) []acquiredRange {
	offset, count := offsetOf(r), int16(min(r.Attempt, 1<<15-1))
	last := len(ranges) - 1
	if last >= 0 && ranges[last].LastOffset == offset-1 && ranges[last].DeliveryCount == count {
		ranges[last].LastOffset = offset
		return ranges
	}
	return append(ranges, acquiredRange{FirstOffset: offset, LastOffset: offset, DeliveryCount: count})
}
