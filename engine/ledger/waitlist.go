package ledger

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// maxSetAsideMessages is the size of a cursor's suspectHeap at which SetAside refuses further messages. The limit
// exists because the host has to read each such message twice.
const maxSetAsideMessages = 64

// Waitlist lets the host inspect and reorder the messages of a cursor that wait to be delivered. Its methods write
// nothing to the ledger.
type Waitlist struct{ retries *retryQueues }

// WaitlistOf returns the waitlist of c.
func WaitlistOf(c *Cursor) Waitlist { return Waitlist{&c.retries} }

// Resequence reorders the waiting messages that are already due, so that they are delivered in sequence order. The host
// calls it when the partition gets a new owner. At other times retries are ordered by due time, so that no retry can
// starve.
func (l Waitlist) Resequence(now time.Duration) {
	w := l.retries.openSet
	if w.countByState[waiting] == 0 || mutant.Is("returned-first") {
		return
	}
	for pos := w.head; pos != w.ringEnd(); pos++ {
		if e := w.ringEntry(pos); e.state == waiting && e.dueAt != 0 && e.dueAt <= now {
			e.dueAt = 0
			l.retries.enqueue(pos)
		}
	}
}

// SetAside moves seq, which Peek of a shared cursor has just returned, to the queue of suspect messages until its next
// delivery. The host uses it for a message that is so large that only an idle member can take it. A fresh message is
// first opened with a placeholder DELIVER. SetAside returns false if that queue is too long.
func (c *Cursor) SetAside(seq Sequence, delivery DeliveryID, now time.Duration) bool {
	w := &c.openSet
	if len(c.retries.suspectHeap) >= maxSetAsideMessages {
		return false
	}
	if seq == w.nextFresh {
		w.openWithoutDelivering(c.pendingEvents(), waiting, 1, delivery)
	}
	pos := c.retries.dequeue(seq)
	w.setState(pos, waiting)
	w.entryAt(pos).dueAt = now
	c.retries.suspectHeap.Push(retryItem{now, seq})
	c.book.rearmTimers(c, now)
	return true
}

// NextIsSetAside reports whether the first message in the queue of suspects was put there by SetAside, and is not a
// real suspect.
func (l Waitlist) NextIsSetAside() bool {
	e := l.retries.firstSuspect()
	return e != nil && !l.retries.openSet.opts.isSuspect(e)
}

// NextReview returns a failed message for which the host has to check whether the group still wants it; see
// Options.Review. If the cursor is Recorded, the host then calls Cursor.Filter or Cursor.Reviewed.
func (l Waitlist) NextReview(now time.Duration) (seq Sequence, ok bool) {
	next := l.retries.firstRetryReview()
	return next.seq, next.dueAt <= now
}

// Reviewed ends the review that NextReview has just returned. If again is positive, another review follows after that
// time, provided that the message is still waiting.
func (c *Cursor) Reviewed(again, now time.Duration) {
	r := &c.retries
	if seq := r.retryReviewHeap.Pop().seq; again > 0 {
		r.retryReviewHeap.Push(retryItem{roundUpDeadline(now + again), seq})
	}
	c.book.rearmTimers(c, now)
}

// firstRetryReview discards stale reviews and returns the earliest remaining one. Its time is never if there is none.
func (r *retryQueues) firstRetryReview() retryItem {
	for ; len(r.retryReviewHeap) > 0; r.retryReviewHeap.Pop() {
		if _, ok := r.openSet.findInState(r.retryReviewHeap[0].seq, waiting); ok {
			return r.retryReviewHeap[0]
		}
	}
	return retryItem{dueAt: never}
}

// scheduleRetryReview requests an immediate review of seq. Earlier attempts leave their reviews in the heap, so it is
// rebuilt when it grows too large.
func (r *retryQueues) scheduleRetryReview(seq Sequence) {
	r.retryReviewHeap.Push(retryItem{0, seq})
	if len(r.retryReviewHeap) > 4*r.openSet.openCount+leaseBlockSize {
		r.resetRetryReviews()
	}
}

// resetRetryReviews replaces all reviews by an immediate one for each failed message that waits.
func (r *retryQueues) resetRetryReviews() {
	r.retryReviewHeap = nil
	for pos := r.openSet.head; r.openSet.opts.Review && pos != r.openSet.ringEnd(); pos++ {
		if e := r.openSet.ringEntry(pos); e.state == waiting && e.failedAttempts > 0 {
			r.retryReviewHeap.Push(retryItem{0, e.seq})
		}
	}
}

// applyNewOptions reclassifies the waiting messages, since new options can change which are suspects and which need a
// review (see Options.Review).
func (r *retryQueues) applyNewOptions() {
	for _, x := range r.suspectHeap {
		r.waitingHeap.Push(x)
	}
	r.suspectHeap = nil
	r.resetRetryReviews()
}

// NextWaiting returns the first open message at or after from that waits for a consumer, for a retry or for an earlier
// message of its key. Unlike Peek, it works on a cursor without an owner. The host may Filter the message, but must not
// deliver it.
func (l Waitlist) NextWaiting(from Sequence) (seq Sequence, ok bool) {
	w := l.retries.openSet
	if w.countByState[waiting]+w.countByState[keyBlocked] == 0 {
		return 0, false
	}
	for pos, _ := w.find(from); pos < w.ringEnd(); pos++ { // in a restored book, runs are in flight
		if e := w.ringEntry(pos); e.state == waiting || e.state == keyBlocked {
			return e.seq, true
		}
	}
	return 0, false
}

// NextDeferred is like NextWaiting, for the deferred message that has been due for the longest time.
func (l Waitlist) NextDeferred(now time.Duration) (seq Sequence, ok bool) {
	if e := l.retries.pruneAndPeek(&l.retries.deferredHeap); e != nil && l.retries.openSet.clock.dueTime(e) <= now {
		return e.seq, true
	}
	return 0, false
}

// Has reports whether an open message waits for a consumer, a retry, its delay or its key. The host may Filter it.
func (l Waitlist) Has(seq Sequence) bool {
	e := l.retries.openSet.openEntry(seq)
	return e != nil && e.state.awaitsDelivery()
}

// All yields the messages of a restored book for which Has is true. The host may Filter them meanwhile.
func (l Waitlist) All() iter.Seq[Sequence] {
	return func(yield func(Sequence) bool) {
		w := l.retries.openSet
		for pos, end := w.head, w.ringEnd(); pos != end; pos++ {
			if e := w.ringEntry(pos); e.state.awaitsDelivery() && !yield(e.seq) {
				return
			}
		}
	}
}

// HasCapacity reports whether a fresh message may be opened in order to Filter it.
func (l Waitlist) HasCapacity() bool {
	w := l.retries.openSet
	return w.nonDeferredCount() < w.capacity.active.cursorLimit(w.opts.MaxOpen)
}

// OnlyDropping reports whether every open message is being skipped or dropped.
func (l Waitlist) OnlyDropping() bool {
	return l.retries.openSet.openCount == int(l.retries.openSet.countByState[dropping])
}
