package ledger

import (
	"cmp"
	"slices"
)

// seqRange is a range of consecutive sequences.
type seqRange struct {
	first Sequence
	count uint32
}

func (r seqRange) last() Sequence { return r.first + Sequence(r.count) - 1 }

// deliveredRange is a range of sequences that was delivered to one owner under consecutive delivery ids.
type deliveredRange struct {
	seqRange
	delivery DeliveryID
	owner    Owner
}

// queuedFailure is one failed attempt that waits to be written into a FAIL.
type queuedFailure struct {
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
type exhaustedEvent struct{ seq, deadLetterTopicEnd Sequence }

// eventQueue holds a cursor's events until they are written to a ledger record. The queue cannot grow without bound,
// because each event concerns an open message, the gap next to one, a span, or the cursor's single pending skip.
type eventQueue struct {
	cursor           *Cursor
	startQueued      bool
	forgetQueued     bool
	startAckFloor    Sequence
	deliveredRanges  []deliveredRange
	passedGaps       []seqRange       // ascending; see Cursor.Pass
	deferrals        []queuedDeferral // their DELIVER is in deliveredRanges or in an earlier record
	ackedRanges      []seqRange
	filteredRanges   []seqRange // written as a FILTER
	droppedRanges    []seqRange
	failures         []queuedFailure
	failuresWithText []failureWithText
	exhaustedEvents  []exhaustedEvent
	spanEvents       []spanEvent
	leaseRowsToSave  []queuedLeaseRow
	// encodedSeekKeepingItems holds the items that SeekKeeping has encoded to keep delayed messages across a reset.
	// They must be in the same record as the START. seekKeepingRecordVersion is the record version that they need.
	encodedSeekKeepingItems  []byte
	seekKeepingRecordVersion byte
}

func (q *eventQueue) reset() {
	q.startQueued, q.forgetQueued, q.startAckFloor = false, false, 0
	q.deliveredRanges, q.deferrals, q.ackedRanges, q.droppedRanges, q.failures, q.exhaustedEvents =
		q.deliveredRanges[:0], q.deferrals[:0], q.ackedRanges[:0], q.droppedRanges[:0],
		q.failures[:0], q.exhaustedEvents[:0]
	q.filteredRanges, q.failuresWithText, q.spanEvents, q.encodedSeekKeepingItems, q.seekKeepingRecordVersion =
		q.filteredRanges[:0], nil, nil, nil, 0
	q.leaseRowsToSave, q.passedGaps = nil, q.passedGaps[:0]
}

// needsPromptCommit reports whether anything other than the response to an ACK waits for the commit of q's events.
func (c *Cursor) needsPromptCommit(q *eventQueue) bool {
	return q.startQueued || q.forgetQueued ||
		len(q.droppedRanges)+len(q.failures)+len(q.failuresWithText)+len(q.exhaustedEvents) > 0 ||
		len(q.leaseRowsToSave) > 0 || (len(q.passedGaps) > 0 && c.openSet.opts.ByKey) ||
		(len(q.ackedRanges)+len(q.filteredRanges) > 0 && (c.openSet.opts.Ordered || c.openLimitHit || c.Behind() > 0)) ||
		(len(q.ackedRanges) > 0 && len(c.retries.suspectOrSetAsideHeap) > 0) ||
		(len(q.spanEvents) > 0 && (c.openLimitHit || slices.ContainsFunc(q.spanEvents, spanEvent.needsPromptCommit)))
}

// AwaitsFinishedMessages reports whether the commit of an ACK or a skip may let c deliver more. Unlike Book.Deferrable,
// it also covers the events that are in a record already.
func AwaitsFinishedMessages(c *Cursor) bool {
	w := &c.openSet
	return w.countByState[acking]+w.countByState[dropping] > 0 &&
		(w.opts.Ordered || c.openLimitHit || c.Behind() > 0 || len(c.retries.suspectOrSetAsideHeap) > 0)
}

func (q *eventQueue) addDeliver(seq Sequence, delivery DeliveryID, owner Owner) {
	if n := len(q.deliveredRanges); n > 0 {
		d := &q.deliveredRanges[n-1]
		if d.last()+1 == seq && d.delivery+DeliveryID(d.count) == delivery && d.owner == owner {
			d.count++
			return
		}
	}
	q.deliveredRanges = append(q.deliveredRanges, deliveredRange{seqRange{seq, 1}, delivery, owner})
}

func (q *eventQueue) addAck(seq Sequence) {
	q.ackedRanges = appendOrExtendRange(q.ackedRanges, seqRange{seq, 1})
}

func (q *eventQueue) addDrop(first Sequence, count uint32) {
	q.droppedRanges = appendOrExtendRange(q.droppedRanges, seqRange{first, count})
}

// appendOrExtendRange appends the range r to runs. If r directly follows the last range, it extends that range instead.
func appendOrExtendRange(runs []seqRange, r seqRange) []seqRange {
	if n := len(runs); n > 0 && runs[n-1].last()+1 == r.first && uint64(runs[n-1].count)+uint64(r.count) < 1<<32 {
		runs[n-1].count += r.count
		return runs
	}
	return append(runs, r)
}

// sortAndMergeRanges sorts ranges of sequences and joins adjacent ones. The ranges never overlap, because each message
// is finished only once.
func sortAndMergeRanges(runs []seqRange) []seqRange {
	byFirst := func(a, b seqRange) int { return cmp.Compare(a.first, b.first) }
	if slices.IsSortedFunc(runs, byFirst) {
		return runs
	}
	slices.SortFunc(runs, byFirst)
	merged := runs[:0]
	for _, r := range runs {
		merged = appendOrExtendRange(merged, r)
	}
	return merged
}
