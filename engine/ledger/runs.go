package ledger

import "time"

// FreshRoom returns how many fresh messages may be taken in a row, after Peek has returned the first of them.
func (c *Cursor) FreshRoom() int {
	if c.opts.Ordered {
		return 1
	}
	return c.roomInRow()
}

func (c *Cursor) roomInRow() int {
	// Each message taken also shrinks the shared room that is left, hence the half.
	handed, q := c.handedOut(), &c.book.room.handed
	room := min(c.opts.MaxOpen-handed, max(openShare-handed, (q.most-q.open-handed)/2))
	return int(min(Sequence(max(room, 1)), c.last-c.next+1))
}

// TakeRun is Take for count messages with consecutive sequences and delivery ids. count is 1, or at most FreshRoom.
func (c *Cursor) TakeRun(first Sequence, count int, delivery DeliveryID, now time.Duration) {
	for i := range count {
		c.Take(first+Sequence(i), delivery+DeliveryID(i), now)
	}
}

// AckRun is Ack for count messages with consecutive sequences and delivery ids. It returns how many of them were in flight.
func (c *Cursor) AckRun(first Sequence, count int, delivery DeliveryID, epoch uint64) (acked int) {
	if c.fence(epoch) != Settling {
		return 0
	}
	for i := 0; i < count && first+Sequence(i) < c.next && c.counts[leased] > 0; i++ {
		if pos, ok := c.leasedAt(first+Sequence(i), delivery+DeliveryID(i)); ok {
			c.set(pos, acking)
			c.events().ack(first + Sequence(i))
			acked++
		}
	}
	return acked
}
