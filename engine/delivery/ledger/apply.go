package ledger

import (
	"errors"
	"time"
)

// Errors for a record that contradicts the records before it.
var (
	errMissingStartItem        = errors.New("its START is missing")
	errSequenceGap             = errors.New("it skips messages that were never delivered or dropped")
	errNeverDelivered          = errors.New("the message was never delivered")
	errTooManyOpen             = errors.New("more open messages than the ledger allows")
	errExhaustedWithoutFailure = errors.New("the message has no failed attempt")
)

// applyStart applies a committed START item, which resets the cursor. It discards the cursor's open messages, spans and
// totals. The cursor's next message is then floor+1.
func (c *Cursor) applyStart(floor Sequence, fx *Effects) {
	c.book.clearCursor(c)
	c.pendingSkipEnd = 0
	c.nextLeaseExpiry = never
	c.book.cursorsByWakeTime.setOrRemove(c, never)
	c.book.cursorsByDeferralTime.setOrRemove(c, never)
	c.openSet.initialAckFloor, c.openSet.nextFresh, c.openSet.firstUncommittedDeliverSeq = floor, floor+1, floor+1
	c.lastCommittedSeq = max(c.lastCommittedSeq, floor)
	if !c.book.replayFinished {
		c.lastCommittedSeq = floor // the partition may have been truncated, so its previous end cannot be trusted
	}
	c.finishedSinceStart = Counts{}
	c.startCommitted = true
	if c.book.replayFinished && c.pendingStartForgetCount > 0 {
		c.pendingStartForgetCount--
	}
	if c.Recorded() {
		fx.markReady(c)
	}
}

// applyDeliver applies one element of a committed DELIVER item: it opens count messages, starting at first. It skips
// messages that are open already. That is the case on the leader, which opened them when it queued the DELIVER.
func (r *retryQueues) applyDeliver(first Sequence, count uint32) error {
	w, last := r.openSet, first+Sequence(count)-1
	w.firstUncommittedDeliverSeq = max(w.firstUncommittedDeliverSeq, last+1)
	if !w.clock.replayFinished && w.countByState[deferred] > 0 {
		for pos, _ := w.find(first); pos != w.tail && w.entryAt(pos).seq <= last; pos++ {
			// The leader has delivered the message, so it is due, whatever this node's clock says.
			if e := w.entryAt(pos); e.state == deferred {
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
	if !w.clock.replayFinished {
		// The book is replaying the log, so store the messages compactly as one range. That advances w.nextFresh past
		// last, so the loop below does nothing.
		w.openFreshRange(waiting, leasedRange{count: uint64(last - w.nextFresh + 1)})
	}
	for ; w.nextFresh <= last; w.nextFresh++ {
		w.appendMessage(openMessage{seq: w.nextFresh, state: waiting})
		r.enqueueDueNow(w.nextFresh)
	}
	return nil
}

// applyFinished marks as finished the messages in range number i of a committed ACK, FILTER or DROP item.
func (c *Cursor) applyFinished(it *Item, i int, now time.Duration) error {
	first, count := it.Run(i)
	last := first + Sequence(count) - 1
	// Refuse a range that reaches beyond the messages that the cursor has opened. There is one exception: a DROP or
	// FILTER may do so if it leaves no gap after those messages.
	if last >= c.openSet.nextFresh && (it.Kind == KindAck || first > c.openSet.nextFresh) {
		return errNeverDelivered
	}
	var n Counts
	if it.Kind == KindFilter {
		n.Skipped = c.openSet.commitPassedGap(first, last)
	}
	if it.Kind == KindAck && c.keyOrder == nil {
		// Fast path for ACKs that arrive in order: remove the acknowledged messages in bulk from the front of the
		// window, instead of one by one in the loop below.
		n.Acked = uint64(c.openSet.removeAckedPrefix(first, last)) + c.openSet.removeUnleasedTrailingPrefix(first, last)
	}
	for pos, _ := c.openSet.find(first); pos != c.openSet.tail && c.openSet.seqAt(pos) <= last; pos++ {
		e := c.openSet.entryAt(pos)
		if e.state == done {
			continue
		}
		switch {
		case it.Kind == KindAck:
			n.Acked++
		case it.Kind == KindFilter:
			n.Skipped++
		case e.state == awaitingDeadLetter || e.state == droppingDeadLettered:
			n.DeadLettered++
			n.Dropped++
		default:
			n.Dropped++
		}
		c.openSet.finishMessage(pos)
		if e.failedAttempts > 0 {
			c.book.errorTexts().deleteText(c.key, e.seq)
		}
		if c.keyOrder != nil {
			c.keyOrder.finishAndUnblockNext(e.seq, now)
		}
	}
	if last >= c.openSet.nextFresh {
		// The cursor has not reached the remaining messages of the range, so they have no entries to remove. Just count
		// them and move past them. Cursor.Skip queues such ranges, and a replay also meets those of Cursor.Pass.
		if passed := uint64(last - c.openSet.nextFresh + 1); it.Kind == KindFilter {
			n.Skipped += passed
		} else {
			n.Dropped += passed
		}
		c.advanceNextFreshTo(last + 1)
	}
	c.finishedSinceStart.add(n)
	if c.book.replayFinished {
		c.finishedByThisProcess.add(n)
	}
	return nil
}

// advanceNextFreshTo moves the cursor forward so that the sequence next is the first message that it has not reached.
// If the cursor thereby reaches pendingSkipEnd, the pending skip is complete and is cleared.
func (c *Cursor) advanceNextFreshTo(next Sequence) {
	c.openSet.nextFresh, c.openSet.firstUncommittedDeliverSeq, c.lastCommittedSeq =
		next, next, max(c.lastCommittedSeq, next-1)
	if next >= c.pendingSkipEnd {
		c.pendingSkipEnd = 0
	}
}

// applyFailure counts a failed attempt. The message then waits for its retry, or is passed to onExhausted if it has no
// attempt left.
func (r *retryQueues) applyFailure(f Failure, now time.Duration, onExhausted func(*openMessage)) error {
	if f.Sequence >= r.openSet.nextFresh {
		return errNeverDelivered
	}
	pos, ok := r.openSet.findOpen(f.Sequence)
	if !ok {
		// The message is finished already.
		return nil
	}
	e := r.openSet.entryAt(pos)
	override := f.isOverrideOf(e)
	if f.Failures < e.failedAttempts || (f.Failures == e.failedAttempts && e.state != failing && !override) {
		return nil // already applied, because the loaded snapshot was newer than this record
	}
	if e.awaitsRejection() {
		e.dueAt, e.deliveryID = 0, 0
	}
	e.failedAttempts, e.failureReason, e.delayMs = f.Failures, f.Reason, f.DelayMs
	switch {
	case !r.openSet.clock.replayFinished:
		// The book is still replaying records, so store the due time as a wall-clock time. Restore converts it later.
		// Restore also checks whether attempts are left, because the group's options are not known yet.
		r.openSet.setState(pos, waiting)
		e.dueAt = time.Duration(f.DueMs)
		return nil
	case e.state != failing:
		// The FAIL was not queued on this node, so queueFailure has not set the retry's due time. Set it now.
		e.dueAt = roundUpDeadline(now + time.Duration(f.DelayMs)*time.Millisecond)
	}
	// Stop retrying a message that has no attempt left. The exception is a FAIL with which an operator asked for an
	// immediate retry. That retry happens even if the group's MaxAttempts has been lowered since the message failed.
	if r.openSet.opts.outOfAttempts(e) && (!override || f.Reason == ReasonRejected) {
		r.openSet.setState(pos, exhausted)
		onExhausted(e)
		return nil
	}
	r.enqueue(pos)
	return nil
}

// applyDefer applies one element of a committed DEFER item, which makes a delayed message wait until it is due. It has
// an effect only while the log is being replayed. After Book.Restore, Cursor.Defer has already made the change.
func (w *openSet) applyDefer(f Deferral) error {
	if f.Sequence >= w.nextFresh {
		return errNeverDelivered
	}
	pos, ok := w.findOpen(f.Sequence)
	if !ok || w.clock.replayFinished || w.entryAt(pos).failedAttempts > 0 {
		return nil
	}
	w.setState(pos, deferred)
	w.mayHaveDeferred = true
	e := w.entryAt(pos)
	e.delayMs, e.dueAt = f.DelayMs, time.Duration(f.DueMs)
	return nil
}

// applyExhausted applies a committed EXHAUSTED item, after which the delivery loop may write the message's dead letter.
// Unless the log is being replayed, it also passes the message to onExhausted.
func (w *openSet) applyExhausted(seq, deadLetterEnd Sequence, onExhausted func(*openMessage)) error {
	if seq >= w.nextFresh {
		return errNeverDelivered
	}
	pos, ok := w.findOpen(seq)
	if !ok {
		return nil
	}
	e := w.entryAt(pos)
	if e.failedAttempts == 0 {
		return errExhaustedWithoutFailure
	}
	w.setState(pos, awaitingDeadLetter)
	e.deliveryID = DeliveryID(deadLetterEnd)
	if w.clock.replayFinished {
		onExhausted(e)
	}
	return nil
}

// restoreAfterReplay does the part of Book.Restore that concerns retries. It converts the recorded wall-clock times to
// monotonic ones and rebuilds the heaps. It calls onExhausted for each message that is out of attempts.
func (r *retryQueues) restoreAfterReplay(now time.Duration, wallMs uint64, onExhausted func(*openMessage)) {
	r.openSet.firstUncommittedDeliverSeq = r.openSet.nextFresh
	r.openSet.shrink()
	r.reset()
	for p := r.openSet.head; p != r.openSet.tail; p++ {
		e := r.openSet.entryAt(p)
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
			// A message that is due may have been delivered already, so it no longer counts as deferred.
			if remaining == 0 {
				if e.failedAttempts > 0 {
					e.delayMs = 0
				}
				r.openSet.setState(p, waiting)
			}
			r.enqueueInState(p, e.state)
		case awaitingDeadLetter:
			onExhausted(e)
		case done, leased, acking, failing, dropping, keyBlocked, addingToSpan,
			exhausted, preparingDeadLetter, droppingDeadLettered:
			// A done entry is already finished, and the other states cannot occur before Restore.
		}
	}
}
