package ledger

import "time"

// Undelivered describes the open messages that are due, and that no consumer has.
type Undelivered struct {
	Count uint64
	// Oldest is the first of those that have had no delay or backoff, or 0.
	Oldest Sequence
	// BehindKeys counts those that wait for an earlier message of their key.
	BehindKeys uint64
	// Overdue is the longest time since a delay, a backoff or the wait for a key ended.
	Overdue time.Duration
}

// Undelivered costs a pass over the open messages, unless none awaits its delivery.
func (x Inspector) Undelivered(now time.Duration) (u Undelivered) {
	w := x.openSet
	if w.countByState[waiting]+w.countByState[deferred]+w.countByState[keyBlocked] == 0 {
		return u
	}
	for pos, end := w.head, w.ringEndPos(); pos != end; pos++ {
		e := w.ringEntry(pos)
		if !e.state.awaitsDelivery() || w.clock.dueTime(e) > now {
			continue
		}
		u.Count++
		if e.state == keyBlocked {
			u.BehindKeys++
		}
		switch {
		case e.state.awaitsDueTime() && e.dueAt != 0:
			u.Overdue = max(u.Overdue, now-w.clock.dueTime(e)-deadlineQuantum) // dueAt may be rounded down
		case u.Oldest == 0:
			u.Oldest = e.seq
		}
	}
	return u
}

// EntryCount returns how many entries a pass over the open messages examines.
func (x Inspector) EntryCount() int { return int(x.openSet.ringEndPos() - x.openSet.head) }
