package ledger

import "math"

// Pass skips the fresh messages before first, which are aborted or compacted, after Peek has returned the first of
// them. Unlike Filter it opens no entries: its FILTER covers messages without a DELIVER, which needs feature level 3.
// Nothing fresh is delivered until it is committed.
func (c *Cursor) Pass(first Sequence) {
	c.CloseSpan()
	c.skipTo = first
	q := c.pendingEvents()
	for from := c.win.next; from < first; {
		n := min(first-from, math.MaxUint32)
		q.skips = appendRun(q.skips, seqRun{from, uint32(n)})
		from += n
	}
}
