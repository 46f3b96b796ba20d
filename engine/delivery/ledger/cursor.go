package ledger

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Cursor is the state of one consumer group on one partition. It belongs to a Book.
//
// A broker can have millions, so state that few of them need is allocated on first use.
type Cursor struct {
	key  Key
	book *Book

	openSet      openSet
	retries      retryQueues
	delayedSpans *delayedSpans // call ensureSpans before adding to it
	keyOrder     *keyChains    // for order per key; nil until a message is opened
	eventQueue   *eventQueue   // events for the next record, nil if none

	lastCommittedSeq Sequence // the partition's last committed message, as the delivery loop reported it
	pendingSkipEnd   Sequence // where the cursor continues once a queued skip commits; 0 if none

	finishedSinceStart    Counts // messages finished since the last START
	finishedByThisProcess Counts // messages finished by this process; never reset
	deliveryCount         uint64 // deliveries made by this process
	redeliveryCount       uint64 // deliveries by this process that followed a failed attempt

	nextLeaseExpiry         time.Duration // a lower bound of the lease deadlines; never if nothing is leased
	noLeaseExpiryBefore     time.Duration // set by Drain: until then, even overdue leases do not expire
	startCommitted          bool          // a START is committed
	removed                 bool          // a FORGET is committed, and the book has removed the cursor
	openLimitHit            bool          // delivery has stopped because too many messages are open
	deferLimitHit           bool          // delivery has stopped because too many messages are deferred
	pendingStartForgetCount int32         // STARTs and FORGETs that are queued or proposed

	// heapIndexes holds the cursor's 1-based position in each cursorHeap, or 0 if it is not in that heap.
	heapIndexes [numHeapKinds]int32
}

// Counts holds numbers of finished messages, by the way in which they were finished.
type Counts struct {
	Acked        uint64
	Dropped      uint64 // finished without an acknowledgement
	DeadLettered uint64 // the dropped messages that were dead-lettered
	Skipped      uint64 // filtered out for this group (see Filter), aborted or compacted
}

func (n *Counts) add(m Counts) {
	n.Acked += m.Acked
	n.Dropped += m.Dropped
	n.DeadLettered += m.DeadLettered
	n.Skipped += m.Skipped
}

// Stats are a cursor's statistics. The equation Acked + Dropped + Skipped + Unsettled = Last - Start always holds,
// because both sides count only committed state. Seek resets every field except Run, Delivered and Retried.
type Stats struct {
	// Start is the sequence after which the group began, Floor is the ack floor, and Last is the partition's last
	// committed sequence.
	Start, Floor, Last Sequence
	Counts                    // messages finished since Start
	Run                Counts // messages finished since this process started; never decreases
	Depth              uint64 // Last - Floor
	Unsettled          uint64 // messages up to Last that are not finished
	InFlight           uint64 // leased, or acknowledged by an ACK that is not committed yet
	Retrying           uint64 // available for delivery, or not yet finished after a failure
	Deferred           uint64 // delayed and not delivered yet
	Delivered, Retried uint64 // deliveries by this process, and how many of them were retries
}

// Key returns the cursor's key.
func (c *Cursor) Key() Key { return c.key }

// Owner returns the member that the cursor delivers to, or the zero Owner.
func (c *Cursor) Owner() Owner { return c.openSet.owner }

// Floor returns the highest sequence up to which every ACK or drop is committed.
func (c *Cursor) Floor() Sequence {
	oldest := c.openSet.oldestUnfinishedSeq()
	if c.HasSpans() {
		oldest = min(oldest, c.delayedSpans.spans[0].Oldest)
	}
	return oldest - 1
}

// Next returns the lowest sequence that the cursor has not reached yet.
func (c *Cursor) Next() Sequence { return c.openSet.nextFresh }

// Last returns the last committed sequence that the delivery loop reported.
func (c *Cursor) Last() Sequence { return c.lastCommittedSeq }

// Recorded reports whether the cursor's starting position is committed in the ledger, and no Seek or Forget is waiting
// for its commit. While Recorded is false, the cursor delivers nothing and ignores ACKs and NACKs.
func (c *Cursor) Recorded() bool { return c.startCommitted && c.pendingStartForgetCount == 0 }

// InFlight is the number of deliveries under a lease or with their ACK not yet committed.
func (c *Cursor) InFlight() int {
	return int(c.openSet.countByState[leased] + c.openSet.countByState[acking])
}

// Stats returns the cursor's statistics.
func (c *Cursor) Stats() Stats {
	s := Stats{
		Start: c.openSet.initialAckFloor, Floor: c.Floor(), Last: max(c.lastCommittedSeq, c.openSet.nextFresh-1),
		Counts: c.finishedSinceStart, Run: c.finishedByThisProcess,
		InFlight: uint64(c.InFlight()), Delivered: c.deliveryCount, Retried: c.redeliveryCount,
	}
	s.Depth = uint64(s.Last - s.Floor)
	s.Unsettled = uint64(s.Last-c.openSet.nextFresh+1) + uint64(c.openSet.openCount) + c.openSet.uncommittedGapLength
	s.Deferred = uint64(c.openSet.countByState[deferred] + c.openSet.countByState[addingToSpan])
	s.Retrying = uint64(c.openSet.openCount-c.Behind()) - s.InFlight - s.Deferred
	c.delayedSpans.addToStats(&s)
	return s
}

// NotDue returns how many delayed messages are not due yet. Unlike Stats.Deferred, it excludes those that are due and
// only lack a consumer. If any message is deferred, it costs a pass over the open ones.
func (c *Cursor) NotDue(now time.Duration, wallMs uint64) (n uint64) {
	present := now + c.book.lagBehindRealTime
	if !c.book.replayFinished {
		present = time.Duration(wallMs) // until Restore, entries hold the recorded wall-clock time
	}
	for pos, left := c.openSet.head, c.openSet.countByState[deferred]; left > 0; pos++ {
		if e := c.openSet.entryAt(pos); e.state == deferred {
			if left--; e.dueAt > present {
				n++
			}
		}
	}
	return n + uint64(c.openSet.countByState[addingToSpan]) + c.delayedSpans.estimateNotDueCount(wallMs)
}

// Range is the consecutive messages from First to Last, inclusive.
type Range struct{ First, Last Sequence }

// Unsettled returns the ranges of the messages whose ACK or drop is not committed, in order. last is the last sequence
// of the partition. The result may include some finished messages, because it covers each Span from its oldest message
// to its last.
func (c *Cursor) Unsettled(last Sequence) (list []Range) {
	for pos := c.openSet.head; pos != c.openSet.tail; pos++ {
		if e := c.openSet.entryAt(pos); e.state == done {
			continue
		} else if n := len(list); n > 0 && list[n-1].Last+1 == e.seq {
			list[n-1].Last++
		} else {
			list = append(list, Range{e.seq, e.seq})
		}
	}
	switch n := len(list); {
	case last < c.openSet.nextFresh: // the cursor has already reached the end of the partition
	case n > 0 && list[n-1].Last+1 == c.openSet.nextFresh:
		list[n-1].Last = last
	default:
		list = append(list, Range{c.openSet.nextFresh, last})
	}
	return c.delayedSpans.unionRanges(list)
}

// Committed records that the partition's messages up to last are committed, and reports whether an idle cursor now has
// something to deliver.
func (c *Cursor) Committed(last Sequence) bool {
	if last <= c.lastCommittedSeq {
		return false
	}
	idle := c.openSet.nextFresh > c.lastCommittedSeq
	c.lastCommittedSeq = last
	return idle && c.openSet.nextFresh <= last
}

// Own makes o the partition's owner. Messages in flight to the previous owner become available at once.
func (c *Cursor) Own(o Owner) {
	if c.openSet.owner == o {
		return
	}
	c.Return()
	c.openSet.owner = o
	if c.noLeaseExpiryBefore != 0 { // Drain's extension of leases was for the previous owner only
		c.noLeaseExpiryBefore = 0
		c.book.cursorsByWakeTime.setOrRemove(c, 0)
	}
}

// Disown removes the partition's owner if epoch is the current ownership epoch. The delivery loop must first end the
// owner's leases, with Return or Lost.
func (c *Cursor) Disown(epoch uint64) {
	if c.openSet.owner.Epoch == epoch {
		c.openSet.owner = Owner{}
	}
}

// Peek returns the next message to deliver and its attempt number, without delivering it. It prefers a waiting message
// that is due, such as a retry. Otherwise it returns the first message that the cursor has not reached. ok is false if
// there is nothing to deliver, or if the cursor has no owner.
func (c *Cursor) Peek(now time.Duration) (seq Sequence, attempt uint16, ok bool) {
	if !c.Recorded() || c.openSet.owner == (Owner{}) || c.delayedSpans.holdsOldestOfOrderedGroup() {
		return 0, 0, false
	}
	if c.openSet.offerSuspectsOnly {
		if e := c.retries.firstSuspect(); e != nil && e.dueAt <= now {
			return e.seq, e.failedAttempts + 1, true
		}
		return 0, 0, false
	}
	if e := c.retries.nextDueMessage(now); e != nil {
		if !c.openSet.awaitsGapCommit(e.seq) {
			return e.seq, e.failedAttempts + 1, true
		}
		// Offer fresh messages for Admit meanwhile, so that one commit serves many gaps.
		if c.Waiting() >= maxAdmittedPastGaps {
			return 0, 0, false
		}
	}
	if c.openSet.nextFresh > c.lastCommittedSeq || c.pendingSkipEnd != 0 ||
		(c.openSet.opts.Ordered && c.openSet.openCount > 0) ||
		c.keyOrder.blocksNewMessages() {
		return 0, 0, false
	}
	if c.checkCapacityOrAddWaiter(leased) {
		return c.openSet.nextFresh, 1, true
	}
	c.openLimitHit = true
	return 0, 0, false
}

// markReadyIfUnblocked adds the cursor to fx.Ready if it had stopped at a limit on open or deferred messages, and is
// now below that limit again.
func (c *Cursor) markReadyIfUnblocked(fx *Effects) {
	if (c.openLimitHit && c.checkCapacityOrAddWaiter(leased)) || (c.deferLimitHit && c.checkCapacityOrAddWaiter(deferred)) {
		c.openLimitHit, c.deferLimitHit = false, false
		fx.markReady(c)
	}
}

// checkCapacityOrAddWaiter reports whether the limits allow the cursor to open one more message in state s, which is
// leased or deferred. If only the limit that all cursors share (Room) is in the way, it also registers the cursor to be
// woken when capacity becomes free.
func (c *Cursor) checkCapacityOrAddWaiter(s messageState) bool {
	q, count, limit := c.book.openLimits.quotaFor(s), c.openSet.nonDeferredCount(), c.openSet.opts.MaxOpen
	if s == deferred {
		count, limit = int(c.openSet.countByState[deferred]), MaxDeferred
	}
	ok := count < q.cursorLimit(limit)
	if !ok && count < limit {
		q.addWaiter(c, count)
	}
	return ok
}

// Deferrable reports whether the delivery loop still has to check seq, which Peek has just returned, for a delivery
// delay. It is true if the cursor has no record of having delivered or deferred the message. After a restart, it is
// also true for messages that were in flight, or whose DEFER was lost.
func (c *Cursor) Deferrable(seq Sequence) bool {
	e := c.openSet.openEntry(seq)
	return e == nil || (e.failedAttempts == 0 && e.delayMs == 0 && e.deliveryID == 0)
}

// MayDefer reports whether there is capacity to defer seq, for which Deferrable must be true. If there is none, the
// delivery loop must wait until the cursor appears in Effects.Ready.
func (c *Cursor) MayDefer(seq Sequence) bool {
	c.deferLimitHit = seq >= c.openSet.nextFresh && !c.checkCapacityOrAddWaiter(deferred)
	return !c.deferLimitHit
}

// Defer holds back the delayed message seq. left is the remaining time until it may be delivered. MayDefer must have
// returned true for seq. Later messages are delivered in the meantime, except in an ordered group. Defer queues a DEFER
// item. If the message is not open yet, Defer first opens it with a placeholder DELIVER.
func (c *Cursor) Defer(seq Sequence, delivery DeliveryID, left, now time.Duration, wallMs uint64) {
	ms := uint32(min(max(left.Milliseconds(), 1), maxDelayMs))
	at := roundUpDeadline(now + c.book.lagBehindRealTime + left)
	pos, ok := c.openSet.findOpen(seq)
	if !ok {
		c.openSet.openWithoutDelivering(c.ensureEventQueue(), deferred, 1, delivery)
		pos = c.openSet.tail - 1
	}
	e := c.openSet.entryAt(pos)
	e.dueAt, e.delayMs, c.openSet.mayHaveDeferred = at, ms, true
	c.retries.enqueueInState(pos, deferred)
	c.ensureEventQueue().deferrals = append(c.ensureEventQueue().deferrals,
		queuedDeferral{seq, ms, wallMs + uint64(ms)})
	c.book.rearmTimers(c, now)
}

// Take delivers seq, which Peek has just returned: it starts the message's lease and queues its DELIVER.
func (c *Cursor) Take(seq Sequence, delivery DeliveryID, now time.Duration) {
	until := roundUpDeadline(now + c.openSet.opts.Lease)
	var pos uint64
	if seq == c.openSet.nextFresh {
		c.openSet.nextFresh++
		c.openSet.appendMessage(openMessage{seq: seq, deliveryID: delivery, dueAt: until, state: leased})
		pos = c.openSet.tail - 1
		c.openSet.indexLease(pos)
	} else {
		pos = c.retries.dequeue(seq)
		e := c.openSet.entryAt(pos)
		if e.failedAttempts > 0 {
			c.redeliveryCount++
		}
		if c.openSet.opts.isSuspect(e) {
			c.retries.ensureHeaps().lastDeliveredSuspect = seq
		} else if c.retries.lastDeliveredSuspect == seq {
			c.retries.lastDeliveredSuspect = 0 // the group's settings have changed, so it is no suspect message
		}
		e.deliveryID, e.dueAt = delivery, until
		c.openSet.setState(pos, leased)
		c.book.rearmTimers(c, now)
	}
	if c.openSet.opts.Shared {
		c.openSet.setLeaseHolder(pos, c.openSet.owner.Member)
	}
	c.deliveryCount++
	if until < c.nextLeaseExpiry {
		c.nextLeaseExpiry = until
		c.book.cursorsByWakeTime.lowerKey(c, until)
	}
	c.ensureEventQueue().addDeliver(seq, delivery, c.openSet.owner)
}

// Ack acknowledges a delivery. If progress is set, Ack renews the delivery's lease instead. If cumulative is set, Ack
// covers every lease of the current owner whose sequence is at most seq and whose delivery id is at most delivery. The
// cursor of a work queue refuses cumulative ACKs.
func (c *Cursor) Ack(
	seq Sequence, delivery DeliveryID, epoch uint64, progress, cumulative bool, now time.Duration,
) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	if cumulative && c.openSet.opts.Shared {
		return UnknownDelivery
	}
	if cumulative {
		end, found := c.openSet.find(seq)
		if found {
			end++
		}
		if progress {
			return c.openSet.renewLeasesUpTo(end, delivery, roundUpDeadline(now+c.openSet.opts.Lease))
		}
		return c.openSet.ackUpTo(end, delivery, c.ensureEventQueue)
	}
	pos, ok := c.openSet.findOwnedLease(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	if progress {
		e := c.openSet.entryAt(pos)
		e.dueAt = max(e.dueAt, roundUpDeadline(now+c.openSet.opts.Lease)) // the group's lease may have become shorter
		return Renewed
	}
	c.openSet.setState(pos, acking)
	c.ensureEventQueue().addAck(seq)
	if c.keyOrder != nil && mutant.Is("key-released-early") {
		c.keyOrder.finishAndUnblockNext(seq, now)
		c.book.cursorsByWakeTime.setOrRemove(c, 0)
	}
	return Settling
}

// Nack ends a delivery as a failed attempt. If rejected is set, the message is never retried. If immediate is set, it
// is retried as soon as the failure is committed. Otherwise it is retried after the group's backoff.
func (c *Cursor) Nack(
	seq Sequence, delivery DeliveryID, epoch uint64, rejected, immediate bool, now time.Duration,
) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	pos, ok := c.openSet.findOwnedLease(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	switch {
	case rejected:
		c.queueFailure(pos, ReasonRejected, 0, now)
	case immediate:
		c.queueFailure(pos, ReasonNack, 0, now)
	default:
		c.queueFailure(pos, ReasonNack, useGroupBackoff, now)
	}
	return Settling
}

// NackAfter is Nack for a retry after a delay of the consumer's choice.
func (c *Cursor) NackAfter(seq Sequence, delivery DeliveryID, epoch uint64, delay, now time.Duration) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	pos, ok := c.openSet.findOwnedLease(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	c.queueFailure(pos, ReasonNack, delay, now)
	return Settling
}

// Release ends one lease without counting a failed attempt. It is for a message that the owner has received but will
// not process.
func (c *Cursor) Release(seq Sequence, delivery DeliveryID, epoch uint64) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	pos, ok := c.openSet.findOwnedLease(seq, delivery)
	if !ok {
		return UnknownDelivery
	}
	c.openSet.entryAt(pos).dueAt = 0
	c.retries.enqueue(pos)
	return Released
}

// checkOwnerEpoch returns Settling if a request with the given ownership epoch may proceed, and otherwise the verdict
// that refuses it.
func (c *Cursor) checkOwnerEpoch(epoch uint64) Verdict {
	switch {
	case !c.Recorded():
		return UnknownDelivery
	case c.openSet.owner == (Owner{}) || c.openSet.owner.Epoch != epoch:
		return StaleOwner
	default:
		return Settling
	}
}

// Drain keeps the cursor's leases from expiring before the time until. The delivery loop calls it while the owner hands
// the partition over. The owner then need not renew the leases of messages that it has not started, and those messages
// become available again without a failed attempt.
func (c *Cursor) Drain(until time.Duration) { c.noLeaseExpiryBefore = until }

// Lost ends every lease of the owner as a failed attempt. The delivery loop calls it when the owner's connection is
// lost.
func (c *Cursor) Lost(now time.Duration) {
	if c.openSet.countByState[leased] == 0 || !c.Recorded() {
		return
	}
	l := c.openSet.iterAllLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if c.openSet.heldByOwner(pos) {
			c.queueFailure(pos, ReasonConnection, useGroupBackoff, now)
		}
	}
}

// Return ends every lease of the owner without counting a failed attempt. The delivery loop calls it when the member
// leaves or gives the partition back.
func (c *Cursor) Return() {
	if c.openSet.countByState[leased] == 0 {
		return
	}
	l := c.openSet.iterAllLeases()
	for pos, ok := l.next(); ok; pos, ok = l.next() {
		if c.openSet.heldByOwner(pos) {
			c.openSet.entryAt(pos).dueAt = 0
			c.retries.enqueue(pos)
		}
	}
}

// Park is the first step in dead-lettering a message that is out of attempts. It queues an EXHAUSTED item for the
// message. Once that is committed, the message appears in Effects.Parked, and its dead letter may be written.
// deadLetterEnd is the current last sequence of the dead-letter topic. Park returns false if the message is not waiting
// for this step, or if Recorded is false.
func (c *Cursor) Park(seq, deadLetterEnd Sequence) bool {
	pos, ok := c.openSet.findInState(seq, exhausted)
	if !ok || !c.Recorded() {
		return false
	}
	c.openSet.setState(pos, preparingDeadLetter)
	c.openSet.entryAt(pos).deliveryID = DeliveryID(deadLetterEnd)
	c.ensureEventQueue().exhaustedEvents = append(c.ensureEventQueue().exhaustedEvents,
		exhaustedEvent{seq, deadLetterEnd})
	return true
}

// Drop finishes a message that is out of attempts, by queueing a DROP item for it. The message must have been reported
// in Effects.Exhausted or Effects.Parked. Drop returns false if the message is in another state, or if Recorded is
// false.
func (c *Cursor) Drop(seq Sequence) bool {
	if pos, ok := c.openSet.findInState(seq, exhausted); ok && c.Recorded() {
		c.openSet.setState(pos, dropping)
	} else if pos, ok = c.openSet.findInState(seq, awaitingDeadLetter); ok && c.Recorded() {
		c.openSet.setState(pos, droppingDeadLettered)
	} else {
		return false
	}
	c.ensureEventQueue().addDrop(seq, 1)
	return true
}

// Ended reports whether seq, which the cursor has opened, will not be retried: it is finished, being dropped or out of
// attempts.
func (c *Cursor) Ended(seq Sequence) bool {
	e := c.openSet.openEntry(seq)
	if e == nil {
		return true
	}
	switch e.state {
	case done, dropping, exhausted, preparingDeadLetter, awaitingDeadLetter, droppingDeadLettered:
		return true
	case leased, acking, failing, waiting, deferred, keyBlocked, addingToSpan:
		return false
	default:
		return false
	}
}

// Parked reports whether seq is between the two steps of dead-lettering: the item that Park queued for it is committed,
// and Drop has not been called yet.
func (c *Cursor) Parked(seq Sequence) bool {
	_, ok := c.openSet.findInState(seq, awaitingDeadLetter)
	return ok && c.Recorded()
}

// Skip moves the cursor past messages that are no longer stored. first is the partition's first stored sequence. Skip
// queues a DROP item for the messages from Next to first-1. Until that item is committed, only messages that are
// already open are delivered.
func (c *Cursor) Skip(first Sequence) {
	if first <= c.openSet.nextFresh || c.pendingSkipEnd != 0 || !c.Recorded() {
		return
	}
	c.CloseSpan()
	c.pendingSkipEnd = first
	for from := c.openSet.nextFresh; from < first; {
		n := min(uint64(first-from), 1<<32-1)
		c.ensureEventQueue().addDrop(from, uint32(n))
		from += Sequence(n)
	}
}

// Discard queues a DROP item for an open message that retention has removed. The message must be waiting to be
// delivered: for a retry, for its delay, or for an earlier message of its key. Discard returns false if it is not, or
// if Recorded is false.
func (c *Cursor) Discard(seq Sequence) bool {
	pos, ok := c.openSet.find(seq)
	if !ok || !c.Recorded() || !c.openSet.entryAt(pos).state.awaitsDelivery() {
		return false
	}
	c.openSet.setState(pos, dropping)
	c.ensureEventQueue().addDrop(seq, 1)
	c.book.cursorsByWakeTime.setOrRemove(c, 0) // the cursor's timer may have been set for this message
	return true
}

// Expire drops the unfinished messages that are no longer stored. first is the partition's first stored sequence. A
// message stays open if it is in flight, has an uncommitted outcome or is being dead-lettered. The delivery loop
// therefore repeats the call until Expired reports true.
func (c *Cursor) Expire(first Sequence) {
	for pos := c.openSet.head; pos != c.openSet.tail && c.openSet.entryAt(pos).seq < first; pos++ {
		if c.openSet.entryAt(pos).state.awaitsDelivery() {
			c.Discard(c.openSet.entryAt(pos).seq)
		}
	}
	// Also drop each span whose messages all have sequences below first. Calling Fire with no messages does that. Other
	// spans are corrected at their next Fire: those that extend to first or beyond, and those with an uncommitted
	// SCHEDULE or FIRE item.
	for _, s := range c.delayedSpans.spans[:c.delayedSpans.spanIndexAtOrAfter(first)] {
		if c.Seal(&s.Span) {
			c.Fire(&s.Span, nil, 0, 0)
		}
	}
	c.Skip(first)
}

// Seek queues a reset of the cursor to floor, and discards its other queued events. Nothing is delivered until the
// reset is committed, which also discards all open messages.
func (c *Cursor) Seek(floor Sequence) {
	q := c.ensureEventQueue()
	if !q.startQueued {
		c.pendingStartForgetCount++
	}
	q.reset()
	q.startQueued, q.startAckFloor = true, floor
}

// Truncate tells a cursor, after recovery, that the partition is shorter than the cursor knew. last is the partition's
// real last sequence. The cursor is reset to last, or to its ack floor if that is lower. Acknowledged messages above
// the floor are therefore delivered again.
func (c *Cursor) Truncate(last Sequence) {
	last = min(last, c.Floor())
	c.lastCommittedSeq = last
	c.Seek(last)
}

// Postpone delays a waiting message that cannot be read at the moment, so that other messages are delivered first. It
// returns false in an ordered group. It also returns false if the message's DELIVER is not committed yet, because that
// DELIVER may have to precede those of the later messages.
func (c *Cursor) Postpone(seq Sequence, until, now time.Duration) bool {
	pos, ok := c.openSet.find(seq)
	if !ok || !c.openSet.entryAt(pos).state.awaitsDueTime() || !c.Recorded() || c.openSet.opts.Ordered ||
		seq >= c.openSet.firstUncommittedDeliverSeq {
		return false
	}
	e := c.openSet.entryAt(pos)
	if e.state == deferred {
		until += c.book.lagBehindRealTime
	}
	e.dueAt = roundUpDeadline(until)
	c.retries.enqueueInState(pos, e.state)
	c.book.rearmTimers(c, now)
	return true
}

// HasUncommittedDeadLetters reports whether any dead-lettered message has a DROP that is not committed yet.
func (c *Cursor) HasUncommittedDeadLetters() bool {
	return c.openSet.countByState[droppingDeadLettered] > 0
}

// useGroupBackoff is a delay argument that stands for the backoff in the group's settings.
const useGroupBackoff time.Duration = math.MinInt64

// queueFailure ends the lease of the message at window position pos, and queues a FAIL item for it. The retry delay
// counts from now, but the retry is not delivered before that item is committed.
func (c *Cursor) queueFailure(pos uint64, reason Reason, delay, now time.Duration) {
	if delay == useGroupBackoff {
		delay = c.openSet.opts.retryDelay(int(c.openSet.entryAt(pos).failedAttempts)+1, c.book.jitterSource)
	}
	if c.openSet.opts.MaxAge > 0 {
		delay = min(delay, c.openSet.opts.MaxAge+time.Millisecond)
	}
	c.openSet.setState(pos, failing)
	e := c.openSet.entryAt(pos)
	e.dueAt = roundUpDeadline(now + delay)
	if delay == 0 {
		e.dueAt = 0
	}
	e.deliveryID = 0
	c.ensureEventQueue().failures = append(c.ensureEventQueue().failures, queuedFailure{
		seq: e.seq, failedAttempts: min(e.failedAttempts+1, maxFailedAttempts), reason: reason, delayMs: uint32(delay.Milliseconds()),
	})
}

// expireLeases fails the deliveries whose leases have expired, and frees unused memory.
func (c *Cursor) expireLeases(now time.Duration) {
	if now < max(c.nextLeaseExpiry, c.noLeaseExpiryBefore) {
		return
	}
	c.nextLeaseExpiry = never
	if c.openSet.countByState[leased] > 0 && c.Recorded() {
		l := c.openSet.iterLeases(c.openSet.tail, math.MaxUint64, now)
		for pos, ok := l.next(); ok; pos, ok = l.next() {
			if c.book.expiryUsesAttempt(c, c.openSet.leaseHolder(pos)) {
				c.queueFailure(pos, ReasonExpired, useGroupBackoff, now)
				continue
			}
			c.openSet.entryAt(pos).dueAt = 0
			c.retries.enqueue(pos)
		}
		c.nextLeaseExpiry = c.openSet.earliestLeaseDeadline()
	}
	if c.retries.waitingOrDeferredCount() == 0 {
		c.retries.reset()
	}
	if c.openSet.openCount == 0 {
		c.keyOrder = nil
	}
	c.openSet.shrink()
}

// ensureEventQueue returns the cursor's queue for the next record, and allocates it if there is none.
func (c *Cursor) ensureEventQueue() *eventQueue {
	if c.eventQueue == nil {
		c.eventQueue = c.book.allocEventQueue(c)
	}
	return c.eventQueue
}
