package ledger

import "math"

// Pass skips the fresh messages before first, which are aborted or compacted, after Peek has returned the first of
// them. Unlike Filter it opens no entries: its FILTER reaches beyond what was delivered, which needs feature level 3.
// Nothing fresh is delivered until it is committed.
func (c *Cursor) Pass(first Sequence) {
	c.CloseSpan()
	c.skip = first
	q := c.events()
	for from := c.win.next; from < first; {
		n := min(first-from, math.MaxUint32)
		q.skips = extend(q.skips, run{from, uint32(n)})
		from += n
	}
}
