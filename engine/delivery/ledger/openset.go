package ledger

import "time"

// openSet holds a cursor's open messages: the window that stores them, and its bookkeeping. Every change of a message's
// state goes through openSet. That keeps the counts, the shared limits (Room) and the list of ended leases consistent.
type openSet struct {
	window
	countByState    [droppingDeadLettered + 1]int32 // open entries by state
	groupID         uint16
	mayHaveDeferred bool // an open message may have been deferred, even if it is due by now
	// offerSuspectsOnly makes Peek return only suspect messages. SelectForSuspects sets it, and Select clears it.
	offerSuspectsOnly bool
	initialAckFloor   Sequence // the ack floor at the cursor's last START
	nextFresh         Sequence // the first message that the cursor has not reached
	// firstUncommittedDeliverSeq is, after Restore, the first sequence that no committed item has opened or skipped.
	firstUncommittedDeliverSeq Sequence
	uncommittedGapLength       uint64 // sequences that Cursor.Pass has skipped, and whose FILTER is not committed
	owner                      Owner  // the member that new leases are given to

	*sharedState
	opts                 *Options
	externalLeaseCounter Counter // may be nil; see CountLeasesIn
}

// appendMessage adds e to the window as the newest open message.
func (w *openSet) appendMessage(e openMessage) {
	w.push(e)
	w.adjustStateCount(e.state, 1)
}

// setState moves the entry at pos to state s. For leased, its delivery id and deadline must be set first.
func (w *openSet) setState(pos uint64, s messageState) {
	w.leaveCurrentState(pos)
	w.ringEntry(pos).state = s
	w.adjustStateCount(s, 1)
	if s == leased {
		w.indexLease(pos)
	}
}

// finishMessage marks the message at pos as finished. Its entry stays in the window until removeFinishedEntries runs.
func (w *openSet) finishMessage(pos uint64) {
	w.leaveCurrentState(pos)
	w.markDone(pos)
}

// adjustStateCount adds n, which may be negative, to the number of messages in state s, here and in the Room.
func (w *openSet) adjustStateCount(s messageState, n int) {
	w.openLimits.quotaFor(s).openCount += n
	w.countByState[s] += int32(n)
	if w.externalLeaseCounter != nil && s == leased {
		w.externalLeaseCounter.Add(int64(n))
	}
	if w.countByState[s] < 0 {
		panic("ledger: more messages left a state than had entered it")
	}
}

// leaveCurrentState removes the entry at pos from the count of its state, and ends its lease if it has one.
func (w *openSet) leaveCurrentState(pos uint64) {
	s := w.entryAt(pos).state
	w.adjustStateCount(s, -1)
	if s == leased {
		w.unindexLease(pos)
		w.noteEndedLeases(w.leaseHolder(pos), 1)
	}
}

// removeAll discards all open messages and uncommitted gaps.
func (w *openSet) removeAll() {
	if w.countByState[leased] > 0 {
		l := w.iterAllLeases()
		for pos, ok := l.next(); ok; pos, ok = l.next() {
			w.noteEndedLeases(w.leaseHolder(pos), 1)
		}
	}
	for s, n := range w.countByState {
		if n != 0 {
			w.adjustStateCount(messageState(s), -int(n))
		}
	}
	w.window, w.uncommittedGapLength = window{}, 0
}

// findInState returns the position of seq if it is in state s.
func (w *openSet) findInState(seq Sequence, s messageState) (pos uint64, ok bool) {
	pos, ok = w.find(seq)
	return pos, ok && w.entryAt(pos).state == s
}

// findOwnedLease returns the position of seq if it is leased to the current owner under the given delivery id.
func (w *openSet) findOwnedLease(seq Sequence, delivery DeliveryID) (pos uint64, ok bool) {
	pos, ok = w.find(seq)
	return pos, ok && w.entryAt(pos).state == leased && w.ringEntry(pos).deliveryID == delivery && w.heldByOwner(pos)
}

// oldestUnfinishedSeq returns the lowest sequence that is open, fresh, or in an uncommitted gap.
func (w *openSet) oldestUnfinishedSeq() Sequence {
	oldest := w.nextFresh
	if w.uncommittedGapLength > 0 {
		oldest = w.firstUncommittedDeliverSeq
	}
	if w.openCount > 0 {
		oldest = min(oldest, w.seqAt(w.head))
	}
	return oldest
}

// nonDeferredCount returns the number of open messages that are not deferred. Only those count toward Options.MaxOpen.
func (w *openSet) nonDeferredCount() int { return w.openCount - int(w.countByState[deferred]) }

// maxOpenableAtOnce returns how many messages may be opened at once. The result is at least 1, because the caller
// has already checked the capacity for the first message.
func (w *openSet) maxOpenableAtOnce() int {
	// A cursor may open messages while its own count is below the free capacity that all cursors share (see Room). Each
	// opened message raises the count by one and also lowers the free capacity by one. Only half of the difference
	// between the two is therefore usable.
	active, q := w.nonDeferredCount(), &w.openLimits.nonDeferredQuota
	return max(1, min(w.opts.MaxOpen-active,
		max(guaranteedOpenPerCursor-active, (q.maxOpenCount-q.openCount-active)/2)))
}

// openableFreshCount returns how many of the messages from nextFresh to the sequence last may be opened at once, within
// the limits on open messages.
func (w *openSet) openableFreshCount(last Sequence) int {
	return int(min(Sequence(w.maxOpenableAtOnce()), last-w.nextFresh+1))
}

// openWithoutDelivering opens count fresh messages in state s, and queues a placeholder DELIVER for them on q.
func (w *openSet) openWithoutDelivering(q *eventQueue, s messageState, count int, delivery DeliveryID) {
	for i := range DeliveryID(count) {
		w.appendMessage(openMessage{seq: w.nextFresh, state: s})
		q.addDeliver(w.nextFresh, delivery+i, w.owner)
		w.nextFresh++
	}
}

// renewLeasesUpTo extends the leases before position end whose delivery id is at most delivery.
func (w *window) renewLeasesUpTo(end uint64, delivery DeliveryID, until time.Duration) Verdict {
	l := w.iterLeases(end, delivery, never)
	if _, ok := l.next(); !ok {
		return UnknownDelivery
	}
	l = w.iterLeases(end, delivery, until-1) // skips leases that need no extension
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		w.ringEntry(pos).dueAt = until
	}
	return Renewed
}

// ackUpTo acknowledges each lease that lies before window position end and has a delivery id no higher than delivery.
func (w *openSet) ackUpTo(end uint64, delivery DeliveryID, events func() *eventQueue) Verdict {
	verdict, l := UnknownDelivery, w.iterRingLeases(min(end, w.ringEndPos()), delivery, never)
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		w.setState(pos, acking)
		events().addAck(w.ringEntry(pos).seq)
		verdict = Settling
	}
	// The newest leases may be stored as ranges in trailingRanges. Acknowledge those in bulk, without creating entries.
	for t := &w.trailingRanges; w.firstLeasedRangePos() < end &&
		t.leasedRanges.Front().firstDelivery <= delivery; verdict = Settling {
		pos := w.firstLeasedRangePos()
		n := t.ackFromFirstRange(min(end-1-pos, uint64(delivery-t.leasedRanges.Front().firstDelivery)) + 1)
		w.countAndQueueAcks(events(), w.seqAt(pos), int(n))
	}
	return verdict
}

// countAndQueueAcks finishes the bookkeeping for n consecutive messages, starting at first, that have just been
// acknowledged. It updates the counts per state, notes that their leases have ended, and queues their ACK item.
func (w *openSet) countAndQueueAcks(q *eventQueue, first Sequence, n int) {
	w.adjustStateCount(leased, -n)
	w.adjustStateCount(acking, n)
	w.noteEndedLeases(w.owner.Member, n)
	q.ackedRanges = appendOrExtendRange(q.ackedRanges, seqRange{first, uint32(n)})
}
