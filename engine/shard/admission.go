package shard

import (
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/budget"
)

// These constants limit the total bytes of the publishes that wait for one shard. A limit is checked before a publish
// is added, so the last admitted publish may exceed it.
const (
	// maxQueuedBytes is the queue's limit while the memory pool has plenty. Up to the limit, the publishes of every
	// topic are admitted. Above it, a topic is refused if it holds more than its fair share, which is the limit divided
	// by the number of topics with queued publishes.
	maxQueuedBytes = 64 << 20
	// Topics within their fair share may exceed the limit by 1/fairShareExcessDivisor. That lets a topic that has just
	// become busy enter a queue that other topics have filled.
	fairShareExcessDivisor = 8
	// maxQueuedBytesForLightTopics is the queue size up to which light topics are admitted. A topic is light if it has
	// at most maxLightTopicBytes queued. This exceeds the other limits by more than the largest publish, so other
	// topics cannot fill the queue this far.
	maxQueuedBytesForLightTopics = 96 << 20
	maxLightTopicBytes           = 32 << 10
)

// queueUsage counts the publishes in a shard's inbox and backlog, and decides whether the shard accepts more. Any
// goroutine may use it.
type queueUsage struct {
	// total counts a batch until its last request is handled, because its memory is held until then.
	total            *budget.Share
	topicName        func(id uint16) string
	queuedTopicCount atomic.Int64 // number of topics that have queued publishes
	topicBytes       [1 << 16]atomic.Int32
}

// newQueueUsage returns an empty queue. The pool may be nil, and topicName is then unused.
func newQueueUsage(shard int, pool *budget.Pool, topicName func(id uint16) string) *queueUsage {
	u := &queueUsage{topicName: topicName}
	u.total = pool.Open(budget.Spec{
		Name: fmt.Sprint("publish_queue_", shard), Max: maxQueuedBytes, Describe: u.nameLargestTopic,
	})
	return u
}

func (u *queueUsage) nameLargestTopic(usage *budget.Usage) {
	if usage.Used == 0 {
		return
	}
	largest := 0
	for topic := range u.topicBytes {
		if held := int64(u.topicBytes[topic].Load()); held > usage.Held {
			largest, usage.Held = topic, held
		}
	}
	if usage.Held > 0 {
		usage.Holder = fmt.Sprintf("topic %q", u.topicName(uint16(largest)))
	}
}

// admits reports whether a topic may queue a publish of size bytes.
func (u *queueUsage) admits(topic uint16, size int) bool {
	total, limit := u.total.Used(), u.total.Limit()
	if total <= limit {
		return true
	}
	held := int64(u.topicBytes[topic].Load())
	switch {
	case held*u.queuedTopicCount.Load() > limit:
		return false
	case held+int64(size) <= maxLightTopicBytes:
		return total <= maxQueuedBytesForLightTopics
	default:
		return total <= limit+limit/fairShareExcessDivisor
	}
}

func (u *queueUsage) addBatch(b *pubBatch) {
	u.total.Add(b.queuedBytes)
	for i := range b.topicSpans {
		if span := &b.topicSpans[i]; u.topicBytes[span.topic].Add(span.queuedBytes) == span.queuedBytes {
			u.queuedTopicCount.Add(1)
		}
	}
}

func (u *queueUsage) removeSpan(span *topicRequestSpan) {
	if u.topicBytes[span.topic].Add(-span.queuedBytes) == 0 {
		u.queuedTopicCount.Add(-1)
	}
}

// removeBatch subtracts b from the total. The caller must first call removeSpan for each element of b.topicSpans.
func (u *queueUsage) removeBatch(b *pubBatch) { u.total.Add(-b.queuedBytes) }
