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
	cursor        *Cursor
	startQueued   bool
	forgetQueued  bool
	startAckFloor Sequence
	delivers      []deliverRun
	defers        []queuedDeferral // their DELIVER is in delivers or in an earlier record
	acks          []seqRun
	skips         []seqRun // written as a FILTER
	drops         []seqRun
	fails         []failure
	failsWithText []failureWithText
	exhausted     []exhaustedEvent
	spanEvents    []spanEvent
	savedLeases   []queuedLeaseRow
	// encodedSeekKeepingItems holds the items that SeekKeeping has encoded to keep delayed messages across a reset.
	// They must be in the same record as the START. seekKeepingRecordVersion is the record version that they need.
	encodedKeptDelayed []byte
	keptRecordVersion  byte
}

func (q *eventQueue) reset() {
	q.startQueued, q.forgetQueued, q.startAckFloor = false, false, 0
	q.delivers, q.defers, q.acks, q.drops, q.fails, q.exhausted =
		q.delivers[:0], q.defers[:0], q.acks[:0], q.drops[:0], q.fails[:0], q.exhausted[:0]
	q.skips, q.failsWithText, q.spanEvents, q.encodedKeptDelayed, q.keptRecordVersion = q.skips[:0], nil, nil, nil, 0
	q.savedLeases = nil
}

// needsPromptCommit reports whether anything other than the response to an ACK waits for the commit of q's events.
func (c *Cursor) needsPromptCommit(q *eventQueue) bool {
	return q.startQueued || q.forgetQueued || len(q.drops)+len(q.fails)+len(q.failsWithText)+len(q.exhausted) > 0 ||
		len(q.savedLeases) > 0 || (c.pendingSkipEnd != 0 && len(q.skips) > 0) ||
		(len(q.acks)+len(q.skips) > 0 && (c.opts.Ordered || c.openLimitHit || c.Behind() > 0)) ||
		(len(q.acks) > 0 && len(c.retries.suspectHeap) > 0) ||
		(len(q.spanEvents) > 0 && (c.openLimitHit || slices.ContainsFunc(q.spanEvents, spanEvent.needsPromptCommit)))
}

func (q *eventQueue) addDeliver(seq Sequence, delivery DeliveryID, owner Owner) {
	if n := len(q.delivers); n > 0 {
		d := &q.delivers[n-1]
		if d.last()+1 == seq && d.delivery+DeliveryID(d.count) == delivery && d.owner == owner {
			d.count++
			return
		}
	}
	q.delivers = append(q.delivers, deliverRun{seqRun{seq, 1}, delivery, owner})
}

func (q *eventQueue) addAck(seq Sequence) { q.acks = appendRun(q.acks, seqRun{seq, 1}) }

func (q *eventQueue) addDrop(first Sequence, count uint32) {
	q.drops = appendRun(q.drops, seqRun{first, count})
}

// appendOrExtendRun appends the range r to runs. If r directly follows the last range, it extends that range instead.
func appendRun(runs []seqRun, r seqRun) []seqRun {
	if n := len(runs); n > 0 && runs[n-1].last()+1 == r.first && uint64(runs[n-1].count)+uint64(r.count) < 1<<32 {
		runs[n-1].count += r.count
		return runs
	}
	return append(runs, r)
}

// sortAndMergeRuns sorts ranges of sequences and joins adjacent ones. The ranges never overlap, because each message is
// finished only once.
func mergeRuns(runs []seqRun) []seqRun {
	byFirst := func(a, b seqRun) int { return cmp.Compare(a.first, b.first) }
	if slices.IsSortedFunc(runs, byFirst) {
		return runs
	}
	slices.SortFunc(runs, byFirst)
	merged := runs[:0]
	for _, r := range runs {
		merged = appendRun(merged, r)
	}
	return merged
}
