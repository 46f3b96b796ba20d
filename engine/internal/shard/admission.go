package shard

import "sync/atomic"

// Limits on the bytes of publishes that wait for one shard. The last publish that is admitted may exceed each of them.
const (
	// maxQueuedBytes is open to every topic. Beyond it, those that hold more than an even share of it are refused.
	maxQueuedBytes = 64 << 20
	// maxQueuedBytesWithinShare is open to the others, so that a topic that becomes busy gets its turns.
	maxQueuedBytesWithinShare = 72 << 20
	// maxQueuedBytesLight is open to topics that hold at most lightQueuedBytes. The distance from the previous limit is
	// larger than any publish.
	maxQueuedBytesLight = 96 << 20
	lightQueuedBytes    = 32 << 10
)

// queueUsage counts the publishes in a shard's inbox and backlog, and decides whether it admits more. Any goroutine may
// use it.
type queueUsage struct {
	// totalBytes counts a batch until its last request is handled, because its memory is held until then.
	totalBytes   atomic.Int64
	activeTopics atomic.Int64 // the topics whose bytes are not 0
	topicBytes   [1 << 16]atomic.Int32
}

// admits reports whether a topic may queue a publish of size bytes.
func (u *queueUsage) admits(topic uint16, size int) bool {
	total := u.totalBytes.Load()
	if total <= maxQueuedBytes {
		return true
	}
	held := int64(u.topicBytes[topic].Load())
	switch {
	case held*u.activeTopics.Load() > maxQueuedBytes:
		return false
	case held+int64(size) <= lightQueuedBytes:
		return total <= maxQueuedBytesLight
	default:
		return total <= maxQueuedBytesWithinShare
	}
}

func (u *queueUsage) addBatch(b *pubBatch) {
	u.totalBytes.Add(b.bytes)
	for i := range b.spans {
		if span := &b.spans[i]; u.topicBytes[span.topic].Add(span.bytes) == span.bytes {
			u.activeTopics.Add(1)
		}
	}
}

func (u *queueUsage) removeSpan(span *topicSpan) {
	if u.topicBytes[span.topic].Add(-span.bytes) == 0 {
		u.activeTopics.Add(-1)
	}
}

// removeBatch follows removeSpan for each of b's spans.
func (u *queueUsage) removeBatch(b *pubBatch) { u.totalBytes.Add(-b.bytes) }
