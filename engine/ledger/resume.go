package ledger

import "time"

// Resume leases a message to the selected member of a shared cursor, which received it from an earlier leader. It
// refuses if the message is finished, is leased to another, or is known to wait for an earlier one of its key.
func (c *Cursor) Resume(seq Sequence, delivery DeliveryID, epoch uint64, now time.Duration) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	if c.opts.ByKey && c.openSet.nextFresh <= seq && seq <= c.lastCommittedSeq && c.skipTo == 0 &&
		!c.delayed.holdsOldestOfOrderedGroup() &&
		c.checkCapacityOrAddWaiter(leased) && int(seq-c.openSet.nextFresh) < c.openSet.openableFreshCount(c.lastCommittedSeq) {
		c.CloseSpan()
		if c.keyOrder == nil {
			c.keyOrder = &keyChains{openSet: &c.openSet, retries: &c.retries}
		}
		c.keyOrder.openWithUnknownKeysUpTo(seq, c.pendingEvents())
	}
	pos, ok := c.openSet.findInState(seq, waiting)
	if !ok && c.keyOrder != nil && c.keyOrder.unknownKeysFrom <= seq && seq < c.keyOrder.unknownKeysEnd {
		pos, ok = c.openSet.findInState(seq, keyBlocked) // it was delivered, so it is the oldest of its key
	}
	if !ok {
		pos, ok = findResumable(c, seq, c.openSet.owner.Member)
	}
	if !ok {
		return UnknownDelivery
	}
	c.openSet.setState(pos, waiting)
	c.Take(seq, delivery, now)
	return Renewed
}

// openWithUnknownKeysUpTo opens the fresh messages up to seq with unknown keys, as Restore would have. A delivery does
// not wait for its record, so the earlier leader's last ones may be missing from the ledger.
func (k *keyChains) openWithUnknownKeysUpTo(seq Sequence, q *eventQueue) {
	if _, unread := k.seekUnknownKey(); !unread {
		k.unknownKeysFrom = k.openSet.nextFresh
	}
	k.openSet.openWithoutDelivering(q, keyBlocked, int(seq-k.openSet.nextFresh)+1, 0)
	k.unknownKeysEnd = k.openSet.nextFresh
}

// Lose fails one delivery that a member, such as a gateway, had passed on to a worker that has vanished. With timedOut
// it counts as an expired lease and the retry is due at once; otherwise it counts as a lost connection.
func (c *Cursor) Lose(seq Sequence, delivery DeliveryID, epoch uint64, timedOut bool, now time.Duration) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	switch pos, ok := c.openSet.findOwnedLease(seq, delivery); {
	case !ok:
		return UnknownDelivery
	case timedOut:
		c.queueFailure(pos, ReasonExpired, 0, now)
	default:
		c.queueFailure(pos, ReasonConnection, useGroupBackoff, now)
	}
	return Settling
}
