package shard

import "sync/atomic"

// These constants limit the total bytes of the publishes that wait for one shard. A limit is checked before a publish
// is added, so the last admitted publish may exceed it.
const (
	// maxQueuedBytes is the queue size up to which the publishes of every topic are admitted. Above it, a topic is
	// refused if it holds more than its fair share, which is maxQueuedBytes divided by the number of topics with queued
	// publishes.
	maxQueuedBytes = 64 << 20
	// maxQueuedBytesWithinFairShare is the queue size up to which topics within their fair share are admitted. It lets
	// a topic that has just become busy enter a queue that other topics have filled.
	maxQueuedBytesWithinFairShare = 72 << 20
	// maxQueuedBytesForLightTopics is the queue size up to which light topics are admitted. A topic is light if it has
	// at most maxLightTopicBytes queued. This limit exceeds maxQueuedBytesWithinFairShare by more than the largest
	// publish, so other topics cannot fill the queue this far.
	maxQueuedBytesForLightTopics = 96 << 20
	maxLightTopicBytes           = 32 << 10
)

// queueUsage counts the publishes in a shard's inbox and backlog, and decides whether the shard accepts more. Any
// goroutine may use it.
type queueUsage struct {
	// totalBytes counts a batch until its last request is handled, because its memory is held until then.
	totalBytes       atomic.Int64
	queuedTopicCount atomic.Int64 // number of topics that have queued publishes
	topicBytes       [1 << 16]atomic.Int32
}

// admits reports whether a topic may queue a publish of size bytes.
func (u *queueUsage) admits(topic uint16, size int) bool {
	total := u.totalBytes.Load()
	if total <= maxQueuedBytes {
		return true
	}
	held := int64(u.topicBytes[topic].Load())
	switch {
	case held*u.queuedTopicCount.Load() > maxQueuedBytes:
		return false
	case held+int64(size) <= maxLightTopicBytes:
		return total <= maxQueuedBytesForLightTopics
	default:
		return total <= maxQueuedBytesWithinFairShare
	}
}

func (u *queueUsage) addBatch(b *pubBatch) {
	u.totalBytes.Add(b.queuedBytes)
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

// removeBatch subtracts b from totalBytes. The caller must first call removeSpan for each element of b.topicSpans.
func (u *queueUsage) removeBatch(b *pubBatch) { u.totalBytes.Add(-b.queuedBytes) }
