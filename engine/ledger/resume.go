package ledger

import "time"

// Resume leases a message to the selected member of a shared cursor, who got it from an earlier leader. It is refused
// if the message is finished, is with another member, or is known to wait for an earlier one of its key.
func (c *Cursor) Resume(seq Sequence, delivery DeliveryID, epoch uint64, now time.Duration) Verdict {
	if v := c.fence(epoch); v != Settling {
		return v
	}
	if c.opts.ByKey && c.win.next <= seq && seq <= c.last && c.skip == 0 && !c.timers.blocking() &&
		c.hasRoom(leased) && int(seq-c.win.next) < c.win.roomInRow(c.last) {
		if c.CloseSpan(); c.keys == nil {
			c.keys = &keyChains{win: &c.win, retries: &c.retries}
		}
		c.keys.openUpTo(seq, c.events())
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

// openUpTo opens fresh messages as Restore would have. A delivery does not wait for its record, so the earlier leader's
// last ones may be missing from the ledger.
func (k *keyChains) openUpTo(seq Sequence, q *queue) {
	if _, unread := k.firstUnread(); !unread {
		k.unread = k.win.next
	}
	k.win.addUnsent(q, behind, int(seq-k.win.next)+1, 0)
	k.unreadEnd = k.win.next
}

// Lose fails a delivery whose worker has vanished. If it ran out of time, the retry is due at once.
func (c *Cursor) Lose(seq Sequence, delivery DeliveryID, epoch uint64, timedOut bool, now time.Duration) Verdict {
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
