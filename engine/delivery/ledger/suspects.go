package ledger

import "time"

// When a consumer is lost, every message that it held counts a failed attempt, although only one of them may have
// crashed it. A message is a "suspect" if it has one attempt left and its last failure was a lost connection or an
// expired lease. The delivery loop delivers a suspect alone, so that another crash dead-letters only the message that
// caused it.
//
// A shared cursor, or one with Options.SuspectsApart, separates suspects: it offers them only after SelectForSuspects,
// so the delivery loop decides when. Any other cursor offers one suspect at a time among its other messages.

func (o *Options) deliversSuspectsSeparately() bool { return o.Shared || o.SuspectsApart }

func (o *Options) isSuspect(e *openMessage) bool {
	return e.failedAttempts > 0 && o.MaxAttempts > 0 && int(e.failedAttempts)+1 >= o.MaxAttempts &&
		(e.failureReason == ReasonConnection || e.failureReason == ReasonExpired)
}

// Suspect reports whether seq, which Peek has just returned, is a suspect message: one that may have crashed its
// consumer, and has one attempt left.
func (c *Cursor) Suspect(seq Sequence) bool {
	e := c.openSet.openEntry(seq)
	return e != nil && c.openSet.opts.isSuspect(e)
}

// suspectInFlight reports whether the most recently delivered suspect message is still leased, or has an ACK or a
// failure that is not committed yet.
func (r *retryQueues) suspectInFlight() bool {
	e := r.openSet.openEntry(r.lastDeliveredSuspect)
	return e != nil && (e.state == leased || e.state == acking || e.state == failing)
}

// SelectForSuspects is like Select, but makes Peek return only suspect messages until the next Select.
func (c *Cursor) SelectForSuspects(o Owner) { c.openSet.owner, c.openSet.offerSuspectsOnly = o, true }

// SuspectDue reports whether a suspect message is due, which Peek would return after SelectForSuspects.
func (c *Cursor) SuspectDue(now time.Duration) bool {
	e := c.retries.firstSuspect()
	return e != nil && e.dueAt <= now && c.Recorded()
}

// firstSuspect returns the suspect message whose retry comes first, or nil. It always returns nil if the cursor
// delivers suspect messages together with its other messages.
func (r *retryQueues) firstSuspect() *openMessage {
	w := r.openSet
	if w.countByState[waiting] == 0 || !w.opts.deliversSuspectsSeparately() {
		return nil
	}
	if w.opts.Ordered {
		if e := w.entryAt(w.head); e.state == waiting && w.opts.isSuspect(e) {
			return e
		}
		return nil
	}
	r.earliestWaitingMessage() // called for its side effect: it moves suspect messages to suspectOrSetAsideHeap
	return r.pruneAndPeek(&r.suspectOrSetAsideHeap)
}

// EndedLeases counts leases of one member that have ended, for any reason.
type EndedLeases struct {
	Group  uint16
	Member uint64
	Count  int32
}

// TakeEnded returns the leases that have ended since the last call. The slice is valid until the next lease ends.
func (b *Book) TakeEnded() []EndedLeases {
	ended := b.endedLeases
	b.endedLeases = ended[:0]
	return ended
}

// noteEndedLeases records the end of n leases of a member for TakeEnded.
func (w *openSet) noteEndedLeases(member uint64, n int) {
	ended := w.endedLeases
	if i := len(ended) - 1; i >= 0 && ended[i].Member == member && ended[i].Group == w.groupID {
		ended[i].Count += int32(n)
		return
	}
	w.endedLeases = append(ended, EndedLeases{w.groupID, member, int32(n)})
}
