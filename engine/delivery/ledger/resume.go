package ledger

import "time"

// Resume lets a member of a work queue keep a message across a change of leader. It gives the member a new lease on
// seq, which an earlier leader delivered to it. Call Select first to name the member. Resume refuses if the message is
// finished, is leased to another member, or is known to wait for an earlier message of its key.
func (c *Cursor) Resume(seq Sequence, delivery DeliveryID, epoch uint64, now time.Duration) Verdict {
	if v := c.checkOwnerEpoch(epoch); v != Settling {
		return v
	}
	if c.openSet.opts.ByKey && c.openSet.nextFresh <= seq && seq <= c.lastCommittedSeq && c.pendingSkipEnd == 0 &&
		!c.delayedSpans.holdsOldestOfOrderedGroup() &&
		c.checkCapacityOrAddWaiter(leased) && int(seq-c.openSet.nextFresh) < c.openSet.openableFreshCount(c.lastCommittedSeq) {
		c.CloseSpan()
		if c.keyOrder == nil {
			c.keyOrder = &keyChains{openSet: &c.openSet, retries: &c.retries}
		}
		c.keyOrder.openWithUnknownKeysUpTo(seq, c.ensureEventQueue())
	}
	pos, ok := c.openSet.findInState(seq, waiting)
	if !ok && c.keyOrder != nil && c.keyOrder.unknownKeysFrom <= seq && seq < c.keyOrder.unknownKeysEnd {
		pos, ok = c.openSet.findInState(seq, keyBlocked) // it was delivered, so it is the oldest of its key
	}
	if !ok {
		pos, ok = findResumableLease(c, seq, c.openSet.owner.Member)
	}
	if !ok {
		return UnknownDelivery
	}
	c.openSet.setState(pos, waiting)
	c.Take(seq, delivery, now)
	return Renewed
}

// openWithUnknownKeysUpTo opens the fresh messages up to seq and marks their keys as unknown, as Restore does for open
// messages. Resume needs this because a message is sent before its DELIVER is committed, so the ledger may lack the
// earlier leader's last deliveries.
func (k *keyChains) openWithUnknownKeysUpTo(seq Sequence, q *eventQueue) {
	if _, unread := k.advanceToUnknownKey(); !unread {
		k.unknownKeysFrom = k.openSet.nextFresh
	}
	k.openSet.openWithoutDelivering(q, keyBlocked, int(seq-k.openSet.nextFresh)+1, 0)
	k.unknownKeysEnd = k.openSet.nextFresh
}

// Lose ends one delivery as a failed attempt. It is for a member, such as a gateway, that passed the message on to a
// worker and has lost that worker. If timedOut is set, the failure counts as an expired lease and the retry is due at
// once. Otherwise it counts as a lost connection.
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
