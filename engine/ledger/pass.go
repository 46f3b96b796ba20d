package ledger

import "math"

// Pass skips a gap of aborted or compacted messages. The gap begins at the fresh message that Peek has just returned,
// and ends just before first. Unlike Filter, Pass opens no entries: it queues a FILTER without a DELIVER, which needs
// feature level 3. No fresh message is delivered until that FILTER is committed.
func (c *Cursor) Pass(first Sequence) {
	c.CloseSpan()
	c.pendingSkipEnd = first
	q := c.pendingEvents()
	for from := c.openSet.nextFresh; from < first; {
		n := min(first-from, math.MaxUint32)
		q.skips = appendRun(q.skips, seqRun{from, uint32(n)})
		from += n
	}
}
