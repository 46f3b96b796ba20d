package ledger

import "time"

// Withholding holds back messages that the cursor's current owner must not get, but a later owner may. A withheld
// message stays unfinished and uses no attempt. Nothing about it is recorded, so a new leader offers it again at once.
type Withholding struct{ cursor *Cursor }

// WithholdingOf returns the Withholding of c.
func WithholdingOf(c *Cursor) Withholding { return Withholding{c} }

// Withhold keeps Peek from returning seq again for the duration d, so that later messages are delivered first. Peek
// must have just returned seq, and the group must not be ordered by partition. If the message is not open yet, Withhold
// first opens it with a placeholder DELIVER.
func (h Withholding) Withhold(seq Sequence, delivery DeliveryID, d, now time.Duration) {
	c := h.cursor
	if seq == c.openSet.nextFresh {
		c.openSet.openWithoutDelivering(c.ensureEventQueue(), waiting, 1, delivery)
	}
	pos := c.retries.dequeue(seq)
	c.openSet.entryAt(pos).dueAt = roundUpDeadline(now + d)
	c.retries.enqueue(pos)
	c.book.rearmTimers(c, now)
}

// ReleaseAll ends the withholding of all messages. Their entries have no mark, so it limits the wait of every message
// to the length of its backoff, which changes nothing for the others.
func (h Withholding) ReleaseAll(now time.Duration) {
	c := h.cursor
	w := &c.openSet
	for pos := w.head; pos != w.ringEndPos(); pos++ {
		e := w.ringEntry(pos)
		latest := time.Duration(0)
		if e.delayMs > 0 {
			latest = roundUpDeadline(now + time.Duration(e.delayMs)*time.Millisecond)
		}
		if e.state == waiting && e.dueAt > latest {
			e.dueAt = latest
			c.retries.enqueue(pos)
		}
	}
	c.book.rearmTimers(c, now)
}
