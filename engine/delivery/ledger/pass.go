package ledger

import "math"

// maxAdmittedPastGaps is how many messages a cursor with order per key may have waiting before it stops admitting more
// to share the commit of a gap.
const maxAdmittedPastGaps = 256

// Pass skips a gap of aborted or compacted messages, at a cost that does not depend on its length. The gap begins at
// Next, which Peek has just returned. first is the first sequence after the gap. Unlike Filter, Pass does not open the
// skipped messages: it queues a FILTER item without a DELIVER.
//
// The cursor continues after the gap at once. Its floor, its totals and its snapshots include the gap only when the
// item is committed.
func (c *Cursor) Pass(first Sequence) {
	w, q := &c.openSet, c.ensureEventQueue()
	for w.nextFresh < first {
		n := min(first-w.nextFresh, math.MaxUint32)
		q.passedGaps = appendOrExtendRange(q.passedGaps, seqRange{w.nextFresh, uint32(n)})
		w.nextFresh += n
		w.uncommittedGapLength += uint64(n)
	}
}

// commitPassedGap applies a FILTER range that ends at last, if Pass has queued it on this node. It returns the length
// of the gap, or 0 for any other range. Records keep DELIVER items and gaps in sequence order, so a gap is the only
// range that can begin at firstUncommittedDeliverSeq.
func (w *openSet) commitPassedGap(first, last Sequence) uint64 {
	if w.uncommittedGapLength == 0 || first != w.firstUncommittedDeliverSeq {
		return 0
	}
	length := uint64(last - first + 1)
	if length > w.uncommittedGapLength {
		panic("ledger: a committed gap is longer than those that were passed")
	}
	w.uncommittedGapLength -= length
	w.firstUncommittedDeliverSeq = last + 1
	return length
}

// awaitsGapCommit reports whether the open message seq may not be delivered yet, because an uncommitted gap may precede
// it. That matters only with order per key. If a new leader lacked the gap, Cursor.Resume would have to open each of
// its sequences to reach the message. It would refuse a long gap, and the message would run twice at once.
func (w *openSet) awaitsGapCommit(seq Sequence) bool {
	return w.uncommittedGapLength > 0 && w.opts.ByKey && seq >= w.firstUncommittedDeliverSeq
}

// putDeliversAndGaps moves the queued deliveries and passed gaps into the record, and reports whether all of them fit.
// A replay can neither open a message beyond a gap that it has not seen, nor skip a gap beyond a message that it has
// not opened. Each gap therefore goes just before the first delivery that follows it in the partition.
func (w *recordWriter) putDeliversAndGaps(k Key, q *eventQueue, leaseUntilMs uint64) bool {
	delivers, gaps := q.deliveredRanges, q.passedGaps
	for len(delivers)+len(gaps) > 0 {
		beforeGap := len(delivers)
		if len(gaps) > 0 {
			beforeGap = countRangesBefore(delivers, gaps[0].first)
		}
		var written int
		if beforeGap > 0 {
			written = w.putDelivers(k, delivers[:beforeGap], leaseUntilMs)
			delivers = delivers[written:]
		} else {
			written = w.putRanges(KindFilter, k, gaps[:1])
			gaps = gaps[written:]
		}
		if written == 0 {
			break
		}
	}
	q.deliveredRanges = dropFront(q.deliveredRanges, len(q.deliveredRanges)-len(delivers))
	q.passedGaps = dropFront(q.passedGaps, len(q.passedGaps)-len(gaps))
	return len(delivers)+len(gaps) == 0
}

// countRangesBefore returns how many ranges at the front of list begin before seq.
func countRangesBefore(list []deliveredRange, seq Sequence) (n int) {
	for n < len(list) && list[n].first < seq {
		n++
	}
	return n
}
