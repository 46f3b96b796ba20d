package sockmem

import (
	"sync/atomic"
	"time"
)

const (
	minUnsentBytes = 64 << 10
	// maxUnsentBytes is Linux's default maximum for a whole send buffer.
	maxUnsentBytes = 4 << 20
	// maxSpareBytes bounds what a queue borrows for its next writes.
	maxSpareBytes = 256 << 10
	// minSendCheckBytes is the least that is written between two adjustments.
	minSendCheckBytes = 16 << 10
	sendIdleTime      = time.Second
)

// sendQueue limits the bytes that a socket has accepted and not yet sent. Bytes in flight are not limited, so a short
// queue costs a distant client no throughput. It only wakes the writer more often.
type sendQueue struct {
	limiter   *Limiter
	ofGateway bool
	// bytesUntilCheck counts down to the next adjustment.
	bytesUntilCheck atomic.Int64

	// Socket.mu guards the rest.
	limit      int64
	adjustedAt time.Time
	// shortened is set if the last adjustment lacked memory.
	shortened bool
}

// count records a write, and reports whether adjust is due.
func (q *sendQueue) count(n int64) bool { return q.bytesUntilCheck.Add(-n) <= 0 }

// adjust keeps the limit above what is needed, as far as the allowance permits.
func (q *sendQueue) adjust(fd Descriptor, writeBytes int64, now time.Time) {
	unsent, offer := fd.unsentBytes(), q.offer()
	needed := unsent + writeBytes
	wanted := min(needed+min(needed, maxSpareBytes), maxUnsentBytes)
	if granted := min(wanted, offer); granted > q.limit {
		q.setLimit(fd, granted)
	} else if smallest := max(offer, unsent); smallest <= q.limit/2 {
		q.setLimit(fd, smallest)
	}
	q.adjustedAt, q.shortened = now, q.limit < wanted
	q.bytesUntilCheck.Store(max((q.limit-needed)/2, minSendCheckBytes))
}

// offer returns the largest limit that the queue should have. It may borrow half of what the others leave.
func (q *sendQueue) offer() int64 {
	allowances := q.limiter.allowances.Load()
	total := allowances.Send
	if q.ofGateway {
		total = allowances.GatewaySend
	}
	others := q.limiter.sendLent.Load() - (q.limit - minUnsentBytes)
	return minUnsentBytes + max(total-others, 0)/2
}

// blocksWrites reports whether a shortened queue keeps its writer waiting. The kernel wakes that at half of the limit.
func (q *sendQueue) blocksWrites(fd Descriptor) bool {
	return q.shortened && fd.unsentBytes() >= q.limit/2
}

// shrinkIfIdle gives up the memory of an empty queue that is hardly used.
func (q *sendQueue) shrinkIfIdle(fd Descriptor, now time.Time) {
	if q.limit > minUnsentBytes && now.Sub(q.adjustedAt) >= sendIdleTime {
		q.reset(fd)
	}
}

// trim gives up what the queue has borrowed and does not hold. That includes what a slow client has read since.
func (q *sendQueue) trim(fd Descriptor) {
	if q.limit == minUnsentBytes {
		return
	}
	if held := max(fd.unsentBytes(), minUnsentBytes); held < q.limit {
		q.setLimit(fd, held)
		q.shortened = true
		q.bytesUntilCheck.Store(minSendCheckBytes)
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
	q.limiter.sendLent.Add(limit - q.limit)
	q.limit = limit
}
