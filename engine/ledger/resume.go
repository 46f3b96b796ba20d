package ledger

import "time"

// Custody is the view of a cursor for leases whose worker does not share the fate of its connection: it outlives a
// change of leader, or fails behind a gateway.
type Custody struct{ c *Cursor }

// CustodyOf returns that view of c.
func CustodyOf(c *Cursor) Custody { return Custody{c} }

// Resume leases a message to the selected member of a shared cursor, who got it from an earlier leader. It is refused
// if the message is finished, is with another member, or is known to wait for an earlier one of its key.
func (u Custody) Resume(seq Sequence, delivery DeliveryID, epoch uint64, now time.Duration) Verdict {
	c := u.c
	if v := c.fence(epoch); v != Settling {
		return v
	}
	if seq >= c.win.next {
		u.openUpTo(seq)
	}
	pos, ok := c.win.in(seq, waiting)
	if !ok && c.keys != nil && c.keys.unread <= seq && seq < c.keys.unreadEnd {
		pos, ok = c.win.in(seq, behind) // it was delivered, so it is the oldest of its key
	}
	if !ok {
		return UnknownDelivery
	}
	c.win.set(pos, waiting)
	c.Take(seq, delivery, now)
	return Renewed
}

// openUpTo opens fresh messages of a ByKey cursor as Restore would have. A delivery does not wait for its record, so
// the earlier leader's last ones may be missing from the ledger.
func (u Custody) openUpTo(seq Sequence) {
	c := u.c
	if !c.opts.ByKey || seq > c.last || c.skip != 0 || c.timers.blocking() || !c.hasRoom(leased) {
		return
	}
	count := int(seq-c.win.next) + 1
	if count > c.win.roomInRow(c.last) {
		return
	}
	c.CloseSpan()
	if c.keys == nil {
		c.keys = &keyChains{win: &c.win, retries: &c.retries}
	}
	if _, unread := c.keys.firstUnread(); !unread {
		c.keys.unread = c.win.next
	}
	c.win.addUnsent(c.events(), behind, count, 0)
	c.keys.unreadEnd = c.win.next
}

// Lose fails a delivery whose worker has vanished. If it ran out of time, the retry is due at once.
func (u Custody) Lose(seq Sequence, delivery DeliveryID, epoch uint64, timedOut bool, now time.Duration) Verdict {
	c := u.c
	if v := c.fence(epoch); v != Settling {
		return v
	}
	switch pos, ok := c.win.leasedAt(seq, delivery); {
	case !ok:
		return UnknownDelivery
	case timedOut:
		c.fail(pos, ReasonExpired, 0, now)
	default:
		c.fail(pos, ReasonConnection, backoff, now)
	}
	return Settling
}

// expire ends the expired lease at pos. A gateway renews leases for as long as it runs, so its worker is not to blame.
func (u Custody) expire(pos uint64, now time.Duration) {
	c := u.c
	if hosted := c.book.Hosted; hosted == nil || !hosted(c.key.Group, c.win.member(pos)) {
		c.fail(pos, ReasonExpired, backoff, now)
		return
	}
	c.win.at(pos).at = 0
	c.retries.await(pos)
}
