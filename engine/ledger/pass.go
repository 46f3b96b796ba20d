package ledger

import "math"

// Pass skips a gap of aborted or compacted messages, from the fresh one that Peek has just returned up to, but
// excluding, first. Unlike Filter it opens no entries and queues a FILTER without a DELIVER, which needs feature
// level 3. No fresh message is delivered until that FILTER is committed.
func (c *Cursor) Pass(first Sequence) {
	c.CloseSpan()
	c.skipTo = first
	q := c.pendingEvents()
	for from := c.openSet.nextFresh; from < first; {
		n := min(first-from, math.MaxUint32)
		q.skips = appendRun(q.skips, seqRun{from, uint32(n)})
		from += n
	}
}
