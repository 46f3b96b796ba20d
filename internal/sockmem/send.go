package sockmem

import (
	"sync/atomic"
	"time"
)

const (
	minUnsentBytes = 64 << 10
	// maxUnsentBytes is Linux's default maximum for a whole send buffer.
	maxUnsentBytes = 4 << 20
	// minSendCheckBytes is the least that is written between two adjustments.
	minSendCheckBytes = 16 << 10
	sendIdleTime      = time.Second
)

// sendQueue limits the bytes that a socket has accepted and not yet sent. Bytes in flight are not limited, so a short
// queue costs a distant client no throughput. It only wakes the writer more often.
type sendQueue struct {
	allowance *allowance
	// bytesUntilCheck counts down to the next adjustment.
	bytesUntilCheck atomic.Int64

	// Socket.mu guards the rest.
	limit      int64
	adjustedAt time.Time
}

func (q *sendQueue) init(fd Descriptor, a *allowance) {
	q.allowance, q.limit = a, minUnsentBytes
	q.reset(fd)
}

// count records a write, and reports whether adjust is due.
func (q *sendQueue) count(n int64) bool { return q.bytesUntilCheck.Add(-n) <= 0 }

// adjust keeps the limit at twice what is needed, as far as half of the remaining allowance permits.
func (q *sendQueue) adjust(fd Descriptor, writeBytes int64, now time.Time) {
	unsent := fd.unsentBytes()
	needed := unsent + writeBytes
	others := q.allowance.lent.Load() - (q.limit - minUnsentBytes)
	offer := min(minUnsentBytes+max(q.allowance.size.Load()-others, 0)/2, maxUnsentBytes)

	// The check interval is part of the need, or a queue that the kernel limits could appear to be limited here.
	wanted := min(2*(needed+minSendCheckBytes), offer)
	if wanted > q.limit {
		q.setLimit(fd, wanted)
	} else if smallest := max(offer, unsent); smallest <= q.limit/2 {
		q.setLimit(fd, smallest)
	}
	q.adjustedAt = now
	q.bytesUntilCheck.Store(max(q.limit/2-needed, minSendCheckBytes))
}

// blocksWrites reports whether a reduced limit keeps a writer waiting. The kernel wakes it at half of the limit.
func (q *sendQueue) blocksWrites(fd Descriptor) bool {
	return q.limit < maxUnsentBytes && fd.unsentBytes() >= q.limit/2
}

// shrinkIfIdle gives up the memory of an empty queue that is hardly used.
func (q *sendQueue) shrinkIfIdle(fd Descriptor, now time.Time) {
	if q.limit > minUnsentBytes && now.Sub(q.adjustedAt) >= sendIdleTime {
		q.reset(fd)
	}
}

func (q *sendQueue) reset(fd Descriptor) {
	q.setLimit(fd, minUnsentBytes)
	q.bytesUntilCheck.Store(minSendCheckBytes)
}

func (q *sendQueue) setLimit(fd Descriptor, limit int64) {
	fd.limitUnsent(limit)
	q.recordLimit(limit)
}

func (q *sendQueue) recordLimit(limit int64) {
	q.allowance.lent.Add(limit - q.limit)
	q.limit = limit
}
