package ledger

import (
	"cmp"
	"slices"
)

// seqRun is a range of consecutive sequences.
type seqRun struct {
	first Sequence
	count uint32
}

func (r seqRun) last() Sequence { return r.first + Sequence(r.count) - 1 }

// deliverRun is a range of sequences that was delivered to one owner under consecutive delivery ids.
type deliverRun struct {
	seqRun
	delivery DeliveryID
	owner    Owner
}

// failure is one failed attempt that waits to be written into a FAIL.
type failure struct {
	seq            Sequence
	failedAttempts uint16
	reason         Reason
	delayMs        uint32
}

// queuedDeferral is one deferred message that waits to be written into a DEFER.
type queuedDeferral struct {
	seq     Sequence
	delayMs uint32
	dueMs   uint64 // wall-clock due time, independent of when the record is written
}

// exhaustedEvent is a queued EXHAUSTED.
type exhaustedEvent struct{ seq, deadLetterEnd Sequence }

// eventQueue holds a cursor's events until they are written to a ledger record. The queue cannot grow without bound,
// because each event concerns an open message, a span, or the cursor's single pending skip.
type eventQueue struct {
	cursor           *Cursor
	startQueued      bool
	forgetQueued     bool
	startAckFloor    Sequence
	deliveryRuns     []deliverRun
	deferrals        []queuedDeferral // their DELIVER is in delivers or in an earlier record
	ackedRuns        []seqRun
	filteredRuns     []seqRun // written as a FILTER
	droppedRuns      []seqRun
	failures         []failure
	failuresWithText []failureWithText
	exhaustedEvents  []exhaustedEvent
	spanEvents       []spanEvent
	savedLeases      []queuedLeaseRow
	// encodedSeekKeepingItems holds the items that SeekKeeping has encoded to keep delayed messages across a reset.
	// They must be in the same record as the START. seekKeepingRecordVersion is the record version that they need.
	encodedSeekKeepingItems  []byte
	seekKeepingRecordVersion byte
}

func (q *eventQueue) reset() {
	q.startQueued, q.forgetQueued, q.startAckFloor = false, false, 0
	q.deliveryRuns, q.deferrals, q.ackedRuns, q.droppedRuns, q.failures, q.exhaustedEvents =
		q.deliveryRuns[:0], q.deferrals[:0], q.ackedRuns[:0], q.droppedRuns[:0], q.failures[:0], q.exhaustedEvents[:0]
	q.filteredRuns, q.failuresWithText, q.spanEvents, q.encodedSeekKeepingItems, q.seekKeepingRecordVersion =
		q.filteredRuns[:0], nil, nil, nil, 0
	q.savedLeases = nil
}

// needsPromptCommit reports whether anything other than the response to an ACK waits for the commit of q's events.
func (c *Cursor) needsPromptCommit(q *eventQueue) bool {
	return q.startQueued || q.forgetQueued ||
		len(q.droppedRuns)+len(q.failures)+len(q.failuresWithText)+len(q.exhaustedEvents) > 0 ||
		len(q.savedLeases) > 0 || (c.pendingSkipEnd != 0 && len(q.filteredRuns) > 0) ||
		(len(q.ackedRuns)+len(q.filteredRuns) > 0 && (c.opts.Ordered || c.openLimitHit || c.Behind() > 0)) ||
		(len(q.ackedRuns) > 0 && len(c.retries.suspectHeap) > 0) ||
		(len(q.spanEvents) > 0 && (c.openLimitHit || slices.ContainsFunc(q.spanEvents, spanEvent.needsPromptCommit)))
}

func (q *eventQueue) addDeliver(seq Sequence, delivery DeliveryID, owner Owner) {
	if n := len(q.deliveryRuns); n > 0 {
		d := &q.deliveryRuns[n-1]
		if d.last()+1 == seq && d.delivery+DeliveryID(d.count) == delivery && d.owner == owner {
			d.count++
			return
		}
	}
	q.deliveryRuns = append(q.deliveryRuns, deliverRun{seqRun{seq, 1}, delivery, owner})
}

func (q *eventQueue) addAck(seq Sequence) {
	q.ackedRuns = appendOrExtendRun(q.ackedRuns, seqRun{seq, 1})
}

func (q *eventQueue) addDrop(first Sequence, count uint32) {
	q.droppedRuns = appendOrExtendRun(q.droppedRuns, seqRun{first, count})
}

// appendOrExtendRun appends the range r to runs. If r directly follows the last range, it extends that range instead.
func appendOrExtendRun(runs []seqRun, r seqRun) []seqRun {
	if n := len(runs); n > 0 && runs[n-1].last()+1 == r.first && uint64(runs[n-1].count)+uint64(r.count) < 1<<32 {
		runs[n-1].count += r.count
		return runs
	}
	return append(runs, r)
}

// sortAndMergeRuns sorts ranges of sequences and joins adjacent ones. The ranges never overlap, because each message is
// finished only once.
func sortAndMergeRuns(runs []seqRun) []seqRun {
	byFirst := func(a, b seqRun) int { return cmp.Compare(a.first, b.first) }
	if slices.IsSortedFunc(runs, byFirst) {
		return runs
	}
	slices.SortFunc(runs, byFirst)
	merged := runs[:0]
	for _, r := range runs {
		merged = appendOrExtendRun(merged, r)
	}
	return merged
}
