package ledger

import "time"

// A message is withheld if the cursor's current owner must not get it, but a later owner may. It stays unfinished and
// uses no attempt. Nothing about it is recorded, so a new leader offers it again at once.

// Withhold keeps c's Peek from returning seq again for the duration d, so that later messages are delivered first. Peek
// must have just returned seq, and the group must not be ordered by partition. If the message is not open yet, Withhold
// first opens it with a placeholder DELIVER.
func (b *Book) Withhold(c *Cursor, seq Sequence, delivery DeliveryID, d, now time.Duration) {
	if seq == c.openSet.nextFresh {
		c.openSet.openWithoutDelivering(c.ensureEventQueue(), waiting, 1, delivery)
	}
	c.retries.postpone(seq, now+d)
	b.rearmTimers(c, now)
}

// ReleaseWithheld makes the withheld messages of c available again.
func (b *Book) ReleaseWithheld(c *Cursor, now time.Duration) {
	c.retries.limitWaitsToBackoff(now)
	b.rearmTimers(c, now)
}

// postpone gives a new due time to a waiting message that Peek has just returned.
func (r *retryQueues) postpone(seq Sequence, until time.Duration) {
	pos := r.dequeue(seq)
	r.openSet.entryAt(pos).dueAt = roundUpDeadline(until)
	r.enqueue(pos)
}

// limitWaitsToBackoff lets no message wait longer than the length of its backoff. Only postponed messages can, so it
// finds them although they have no mark.
func (r *retryQueues) limitWaitsToBackoff(now time.Duration) {
	w := r.openSet
	for pos := w.head; pos != w.ringEndPos(); pos++ {
		e := w.ringEntry(pos)
		latest := time.Duration(0)
		if e.delayMs > 0 {
			latest = roundUpDeadline(now + time.Duration(e.delayMs)*time.Millisecond)
		}
		if e.state == waiting && e.dueAt > latest {
			e.dueAt = latest
			r.enqueue(pos)
		}
	}
}
