package ledger

import "iter"

// A shared cursor is the cursor of a work queue. It has no fixed owner: each lease belongs to the member that was
// selected (see Select) when the message was delivered. The lease holders are kept only in memory, so a shared cursor
// has the same records and snapshots as any other.

// Select sets the member of a work queue on whose behalf the next calls of Peek, Take, Ack, Nack, Lost and Return act.
// Unlike Own, it does not end the leases of the previous member.
func (c *Cursor) Select(o Owner) { c.openSet.owner, c.openSet.offerSuspectsOnly = o, false }

// Counter is a number that the delivery loop keeps, such as an *atomic.Int64.
type Counter interface{ Add(delta int64) int64 }

// CountLeasesIn adds the current number of leases of c to total, and updates total whenever a lease of c starts or
// ends. The cursors of several books may share a total. A nil total ends the updates.
func CountLeasesIn(c *Cursor, total Counter) {
	w := &c.openSet
	if total != nil && total != w.externalLeaseCounter {
		total.Add(int64(w.countByState[leased]))
	}
	w.externalLeaseCounter = total
}

// heldByOwner reports whether the lease at pos belongs to the current owner.
func (w *openSet) heldByOwner(pos uint64) bool { return w.leaseHolder(pos) == w.owner.Member }

// leaseHolder returns the member that holds the lease at pos.
func (w *openSet) leaseHolder(pos uint64) uint64 {
	if w.opts.Shared {
		return w.storedLeaseHolder(pos)
	}
	return w.owner.Member
}

// Holder returns the member that has a message in flight.
func (c *Cursor) Holder(seq Sequence) (member uint64, ok bool) {
	if pos, ok := c.openSet.find(seq); ok && (c.openSet.entryAt(pos).state == leased || c.openSet.entryAt(pos).state == acking) {
		return c.openSet.leaseHolder(pos), true
	}
	return 0, false
}

// Holders yields, for each lease of a work queue's cursor, the member that holds it. The cursor must not change during
// the iteration.
func (c *Cursor) Holders() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		l := c.openSet.iterAllLeases()
		for pos, ok := l.next(); ok && yield(c.openSet.storedLeaseHolder(pos)); {
			pos, ok = l.next()
		}
	}
}

// setLeaseHolder records the member that the entry at pos is leased to.
func (w *window) setLeaseHolder(pos, member uint64) {
	if w.leaseHolders == nil {
		w.leaseHolders = make([]uint64, len(w.ring))
	}
	w.leaseHolders[pos&uint64(len(w.ring)-1)] = member
}

func (w *window) storedLeaseHolder(pos uint64) uint64 {
	if w.leaseHolders == nil {
		return 0
	}
	return w.leaseHolders[pos&uint64(len(w.ring)-1)]
}
