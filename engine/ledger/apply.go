package ledger

import (
	"errors"
	"time"
)

// Errors for a record that contradicts the records before it.
var (
	errNoStart        = errors.New("its START is missing")
	errSequenceGap    = errors.New("it skips messages that were never delivered or dropped")
	errNeverDelivered = errors.New("the message was never delivered")
	errTooManyOpen    = errors.New("more open messages than the ledger allows")
	errNoFailure      = errors.New("the message has no failed attempt")
)

// applyStart applies a START: it discards the cursor's open messages, spans and totals, and positions it after floor.
func (c *Cursor) applyStart(floor Sequence, fx *Effects) {
	c.book.clearCursor(c)
	c.skipTo = 0
	c.nextLeaseExpiry = never
	c.book.cursorsByWakeTime.set(c, never)
	c.book.cursorsByDeferralTime.set(c, never)
	c.openSet.initialAckFloor, c.openSet.nextFresh, c.openSet.nextUncommittedDeliver = floor, floor+1, floor+1
	c.lastCommittedSeq = max(c.lastCommittedSeq, floor)
	if !c.book.timesAreMonotonic {
		c.lastCommittedSeq = floor // the partition may have been truncated, so its previous end cannot be trusted
	}
	c.finishedSinceStart = Counts{}
	c.startCommitted = true
	if c.book.timesAreMonotonic && c.pendingStartsAndForgets > 0 {
		c.pendingStartsAndForgets--
	}
	if c.Recorded() {
		fx.markReady(c)
	}
}

// applyDeliver opens the messages of one run of a DELIVER, unless they are open already. On the leader they are, since
// it opened them when it queued the item.
func (r *retryQueues) applyDeliver(first Sequence, count uint32) error {
	w, last := r.openSet, first+Sequence(count)-1
	w.nextUncommittedDeliver = max(w.nextUncommittedDeliver, last+1)
	if !w.clock.timesAreMonotonic && w.countByState[deferred] > 0 {
		for pos, _ := w.find(first); pos != w.tail && w.at(pos).seq <= last; pos++ {
			if e := w.at(pos); e.state == deferred { // the leader found it due, whatever this node's clock says
				e.dueAt = 0
			}
		}
	}
	if last < w.nextFresh {
		return nil
	}
	if first > w.nextFresh {
		return errSequenceGap
	}
	if uint64(w.openCount)+uint64(last-w.nextFresh) >= maxOpenPerCursor {
		return errTooManyOpen
	}
	if !w.clock.timesAreMonotonic {
		// While replaying, store the messages as one run, which advances w.nextFresh past the loop below.
		w.openFreshRun(waiting, leaseRun{count: uint64(last - w.nextFresh + 1)})
	}
	for ; w.nextFresh <= last; w.nextFresh++ {
		w.add(entry{seq: w.nextFresh, state: waiting})
		r.enqueueDueNow(w.nextFresh)
	}
	return nil
}

// applyFinished finishes the messages of run i of an ACK, FILTER or DROP.
func (c *Cursor) applyFinished(it *Item, i int, now time.Duration) error {
	first, count := it.Run(i)
	last := first + Sequence(count) - 1
	// A DROP or FILTER may extend into the fresh messages if it leaves no gap. An ACK may not.
	if last >= c.openSet.nextFresh && (it.Kind == KindAck || first > c.openSet.nextFresh) {
		return errNeverDelivered
	}
	var n Counts
	if it.Kind == KindAck && c.keyOrder == nil {
		// Fast path: ACKs in order remove messages from the front of the ring and of the runs in bulk.
		n.Acked = uint64(c.openSet.removeAckedPrefix(first, last)) + c.openSet.removeUnleasedRunPrefix(first, last)
	}
	for pos, _ := c.openSet.find(first); pos != c.openSet.tail && c.openSet.seqAt(pos) <= last; pos++ {
		e := c.openSet.at(pos)
		if e.state == done {
			continue
		}
		switch {
		case it.Kind == KindAck:
			n.Acked++
		case it.Kind == KindFilter:
			n.Skipped++
		case e.state == parked || e.state == droppingParked:
			n.Buried++
			n.Dropped++
		default:
			n.Dropped++
		}
		c.openSet.remove(pos)
		if e.failedAttempts > 0 {
			c.book.errorTexts().deleteText(c.key, e.seq)
		}
		if c.keyOrder != nil {
			c.keyOrder.finishAndUnblockNext(e.seq, now)
		}
	}
	if last >= c.openSet.nextFresh {
		// The rest of the run was never opened; see Skip and Pass.
		if passed := uint64(last - c.openSet.nextFresh + 1); it.Kind == KindFilter {
			n.Skipped += passed
		} else {
			n.Dropped += passed
		}
		c.advanceNextFreshTo(last + 1)
	}
	c.finishedSinceStart.add(n)
	if c.book.timesAreMonotonic {
		c.finishedByThisProcess.add(n)
	}
	return nil
}

// advanceNextFreshTo moves the cursor past the fresh messages before next, and ends a pending skip that this completes.
func (c *Cursor) advanceNextFreshTo(next Sequence) {
	c.openSet.nextFresh, c.openSet.nextUncommittedDeliver, c.lastCommittedSeq = next, next, max(c.lastCommittedSeq, next-1)
	if next >= c.skipTo {
		c.skipTo = 0
	}
}

// applyFailure counts a failed attempt. The message then waits for its retry, or is passed to onExhausted if it has no
// attempt left.
func (r *retryQueues) applyFailure(f Failure, now time.Duration, onExhausted func(*entry)) error {
	if f.Sequence >= r.openSet.nextFresh {
		return errNeverDelivered
	}
	pos, ok := r.openSet.findOpen(f.Sequence)
	if !ok {
		// The message is finished already.
		return nil
	}
	e := r.openSet.at(pos)
	override := f.overrides(e)
	if f.Failures < e.failedAttempts || (f.Failures == e.failedAttempts && e.state != failing && !override) {
		return nil // already applied: a snapshot may be newer than the record
	}
	if e.awaitsRejection() {
		e.dueAt, e.delivery = 0, 0
	}
	e.failedAttempts, e.failureReason, e.delayMs = f.Failures, f.Reason, f.DelayMs
	switch {
	case !r.openSet.clock.timesAreMonotonic:
		// Keep the wall-clock time. restore converts it, and checks the attempts once the options are known.
		r.openSet.setState(pos, waiting)
		e.dueAt = time.Duration(f.DueMs)
		return nil
	case e.state != failing:
		// This book did not queue the failure, so queueFailure has not set the due time.
		e.dueAt = roundUpDeadline(now + time.Duration(f.DelayMs)*time.Millisecond)
	}
	// The group's MaxAttempts may have been lowered since the failure. An override must not turn into a dead letter.
	if r.openSet.opts.outOfAttempts(e) && (!override || f.Reason == ReasonRejected) {
		r.openSet.setState(pos, exhausted)
		onExhausted(e)
		return nil
	}
	r.enqueue(pos)
	return nil
}

// applyDefer applies one element of a DEFER. It changes nothing in a restored book, where Cursor.Defer has done the
// work.
func (w *openSet) applyDefer(f Deferral) error {
	if f.Sequence >= w.nextFresh {
		return errNeverDelivered
	}
	pos, ok := w.findOpen(f.Sequence)
	if !ok || w.clock.timesAreMonotonic || w.at(pos).failedAttempts > 0 {
		return nil
	}
	w.setState(pos, deferred)
	w.mayHaveDeferred = true
	e := w.at(pos)
	e.delayMs, e.dueAt = f.DelayMs, time.Duration(f.DueMs)
	return nil
}

// applyExhausted parks a message. A restored book also passes it to onExhausted.
func (w *openSet) applyExhausted(seq, deadLetterEnd Sequence, onExhausted func(*entry)) error {
	if seq >= w.nextFresh {
		return errNeverDelivered
	}
	pos, ok := w.findOpen(seq)
	if !ok {
		return nil
	}
	e := w.at(pos)
	if e.failedAttempts == 0 {
		return errNoFailure
	}
	w.setState(pos, parked)
	e.delivery = DeliveryID(deadLetterEnd)
	if w.clock.timesAreMonotonic {
		onExhausted(e)
	}
	return nil
}

// restore converts the recorded wall-clock times to monotonic ones, rebuilds the heaps, and passes exhausted and parked
// messages to onExhausted.
func (r *retryQueues) restore(now time.Duration, wallMs uint64, onExhausted func(*entry)) {
	r.openSet.nextUncommittedDeliver = r.openSet.nextFresh
	r.openSet.shrink()
	r.reset()
	for p := r.openSet.head; p != r.openSet.tail; p++ {
		e := r.openSet.at(p)
		switch e.state {
		case waiting, deferred:
			// The wall clock may have been stepped, so never wait longer than the original delay.
			remaining := min(max(int64(e.dueAt)-int64(wallMs), 0), int64(e.delayMs))
			e.dueAt = 0
			if remaining > 0 {
				e.dueAt = roundUpDeadline(now + time.Duration(remaining)*time.Millisecond)
			}
			if e.failedAttempts > 0 && r.openSet.opts.outOfAttempts(e) {
				r.openSet.setState(p, exhausted)
				onExhausted(e)
				continue
			}
			if remaining == 0 { // due, and possibly delivered since, so it no longer counts as deferred
				if e.failedAttempts > 0 {
					e.delayMs = 0
				}
				r.openSet.setState(p, waiting)
			}
			r.enqueueAs(p, e.state)
		case parked:
			onExhausted(e)
		case done, leased, acking, failing, dropping, keyBlocked, addingToSpan, exhausted, parking, droppingParked:
			// A done entry is already finished, and the other states cannot occur before Restore.
		}
	}
}
