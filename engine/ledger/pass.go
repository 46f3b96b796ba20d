package ledger

import "math"

// Pass skips a gap of aborted or compacted messages. The gap begins at Next, which Peek has just returned. first is the
// first sequence after the gap. Unlike Filter, Pass does not open the skipped messages: it queues a FILTER item without
// a DELIVER, which needs feature level 3. Until that item is committed, only messages that are already open are
// delivered.
func (c *Cursor) Pass(first Sequence) {
	c.CloseSpan()
	c.pendingSkipEnd = first
	q := c.ensureEventQueue()
	for from := c.openSet.nextFresh; from < first; {
		n := min(first-from, math.MaxUint32)
		q.filteredRanges = appendOrExtendRange(q.filteredRanges, seqRange{from, uint32(n)})
		from += n
	}
}
