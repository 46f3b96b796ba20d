package ledger

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// maxSetAsideMessages is the size of a cursor's suspectOrSetAsideHeap at which SetAside refuses further messages. The
// limit exists because the delivery loop has to read each such message twice.
const maxSetAsideMessages = 64

// Waitlist lets the delivery loop inspect and reorder the messages of a cursor that wait to be delivered. Its methods
// write nothing to the ledger.
type Waitlist struct{ retries *retryQueues }

// WaitlistOf returns the waitlist of c.
func WaitlistOf(c *Cursor) Waitlist { return Waitlist{&c.retries} }

// Resequence reorders the waiting messages that are already due, so that they are delivered in sequence order. The
// delivery loop calls it when the partition gets a new owner. At other times retries are ordered by due time, so that
// no retry can starve.
func (l Waitlist) Resequence(now time.Duration) {
	w := l.retries.openSet
	if w.countByState[waiting] == 0 || mutant.Is("returned-first") {
		return
	}
	for pos := w.head; pos != w.ringEndPos(); pos++ {
		if e := w.ringEntry(pos); e.state == waiting && e.dueAt != 0 && e.dueAt <= now {
			e.dueAt = 0
			l.retries.enqueue(pos)
		}
	}
}

// SetAside holds back a message that is so large that only an idle member of a work queue can take it. Peek must have
// just returned seq. Until its next delivery, the message waits in the same queue as suspect messages, which also go to
// an idle member. If the message is not open yet, SetAside first opens it with a placeholder DELIVER. It returns false
// if the queue is too long.
func (c *Cursor) SetAside(seq Sequence, delivery DeliveryID, now time.Duration) bool {
	w := &c.openSet
	if len(c.retries.suspectOrSetAsideHeap) >= maxSetAsideMessages {
		return false
	}
	if seq == w.nextFresh {
		w.openWithoutDelivering(c.ensureEventQueue(), waiting, 1, delivery)
	}
	pos := c.retries.dequeue(seq)
	w.setState(pos, waiting)
	w.entryAt(pos).dueAt = now
	c.retries.ensureHeaps().suspectOrSetAsideHeap.Push(retryItem{now, seq})
	c.book.rearmTimers(c, now)
	return true
}

// NextIsSetAside reports whether the first message in the queue of suspect messages is there only because of its size
// (see Cursor.SetAside), and not because it may have crashed a consumer.
func (l Waitlist) NextIsSetAside() bool {
	e := l.retries.firstSuspect()
	return e != nil && !l.retries.openSet.opts.isSuspect(e)
}

// NextReview returns a failed message that is due for a review: the caller has to check whether the group still wants
// the message (see Options.Review). If Cursor.Recorded is true, the caller then calls Cursor.Filter to skip the
// message, or Cursor.Reviewed to keep it.
func (l Waitlist) NextReview(now time.Duration) (seq Sequence, ok bool) {
	next := l.retries.firstRetryReview()
	return next.seq, next.dueAt <= now
}

// Reviewed records that the group still wants the failed message that Waitlist.NextReview has just returned. again is
// the time until NextReview returns the message again, if it is still waiting then. If again is not positive, no
// further review is scheduled.
func (c *Cursor) Reviewed(again, now time.Duration) {
	r := &c.retries
	if seq := r.retryReviewHeap.Pop().seq; again > 0 {
		r.retryReviewHeap.Push(retryItem{roundUpDeadline(now + again), seq})
	}
	c.book.rearmTimers(c, now)
}

// firstRetryReview returns the earliest scheduled check of a failed message (see Options.Review). It first discards the
// checks of messages that no longer wait. If none is left, the result's dueAt is the constant never.
func (r *retryQueues) firstRetryReview() retryItem {
	for ; len(r.retryReviewHeap) > 0; r.retryReviewHeap.Pop() {
		if _, ok := r.openSet.findInState(r.retryReviewHeap[0].seq, waiting); ok {
			return r.retryReviewHeap[0]
		}
	}
	return retryItem{dueAt: never}
}

// scheduleRetryReview schedules an immediate check of whether the group still wants the failed message seq (see
// Options.Review). Each attempt of a message adds an item to the heap, so the heap is rebuilt when it grows too large.
func (r *retryQueues) scheduleRetryReview(seq Sequence) {
	r.ensureHeaps().retryReviewHeap.Push(retryItem{0, seq})
	if len(r.retryReviewHeap) > 4*r.openSet.openCount+leaseBlockSize {
		r.resetRetryReviews()
	}
}

// resetRetryReviews rebuilds retryReviewHeap. If Options.Review is set, it schedules an immediate check of each failed
// message that waits for its retry.
func (r *retryQueues) resetRetryReviews() {
	r.retryReviewHeap = nil
	for pos := r.openSet.head; r.openSet.opts.Review && pos != r.openSet.ringEndPos(); pos++ {
		if e := r.openSet.ringEntry(pos); e.state == waiting && e.failedAttempts > 0 {
			r.ensureHeaps().retryReviewHeap.Push(retryItem{0, e.seq})
		}
	}
}

// applyNewOptions reclassifies the waiting messages, since new options can change which are suspects and which need a
// review (see Options.Review).
func (r *retryQueues) applyNewOptions() {
	for _, x := range r.suspectOrSetAsideHeap {
		r.waitingHeap.Push(x)
	}
	r.suspectOrSetAsideHeap = nil
	r.resetRetryReviews()
}

// NextWaiting returns the first open message at or after from that waits for a consumer, for a retry or for an earlier
// message of its key. Unlike Peek, it works on a cursor without an owner. The delivery loop may Filter the message, but
// must not deliver it.
func (l Waitlist) NextWaiting(from Sequence) (seq Sequence, ok bool) {
	w := l.retries.openSet
	if w.countByState[waiting]+w.countByState[keyBlocked] == 0 {
		return 0, false
	}
	for pos, _ := w.find(from); pos < w.ringEndPos(); pos++ { // messages after the ring's end are in flight
		if e := w.ringEntry(pos); e.state == waiting || e.state == keyBlocked {
			return e.seq, true
		}
	}
	return 0, false
}

// NextDeferred returns the deferred message that has been due for the longest time. As with NextWaiting, the caller may
// pass the message to Cursor.Filter, but must not deliver it.
func (l Waitlist) NextDeferred(now time.Duration) (seq Sequence, ok bool) {
	if e := l.retries.pruneAndPeek(&l.retries.deferredHeap); e != nil && l.retries.openSet.clock.dueTime(e) <= now {
		return e.seq, true
	}
	return 0, false
}

// Has reports whether seq is open and waits to be delivered, whatever it waits for. The caller may pass such a message
// to Cursor.Filter.
func (l Waitlist) Has(seq Sequence) bool {
	e := l.retries.openSet.openEntry(seq)
	return e != nil && e.state.awaitsDelivery()
}

// All yields the messages for which Has is true. The caller may pass them to Cursor.Filter during the iteration. Use
// All only after Book.Restore.
func (l Waitlist) All() iter.Seq[Sequence] {
	return func(yield func(Sequence) bool) {
		w := l.retries.openSet
		for pos, end := w.head, w.ringEndPos(); pos != end; pos++ {
			if e := w.ringEntry(pos); e.state.awaitsDelivery() && !yield(e.seq) {
				return
			}
		}
	}
}

// HasCapacity reports whether the limits on open messages allow Cursor.Filter to open the cursor's next message.
func (l Waitlist) HasCapacity() bool {
	w := l.retries.openSet
	return w.nonDeferredCount() < w.openLimits.nonDeferredQuota.cursorLimit(w.opts.MaxOpen)
}

// OnlyDropping reports whether every open message is being skipped or dropped.
func (l Waitlist) OnlyDropping() bool {
	return l.retries.openSet.openCount == int(l.retries.openSet.countByState[dropping])
}

// HoldsBackAdmitted reports whether messages that Cursor.Admit has opened may have to wait for a commit, because of an
// earlier message of their key or because of a gap before them.
func (l Waitlist) HoldsBackAdmitted() bool {
	w := l.retries.openSet
	return w.countByState[keyBlocked] > 0 || w.awaitsGapCommit(w.nextFresh)
}
