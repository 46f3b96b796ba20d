package ledger

import "time"

// A lost consumer uses up an attempt of everything that it held, although it may have died of one message. A message
// whose last attempt follows such a loss is a suspect. The host delivers it alone, so that a consumer that dies again
// takes only the guilty message to the dead letters.
//
// A shared cursor, or one with Options.SuspectsApart, offers suspects only after SelectForSuspects, so the host decides
// when. Any other cursor offers one suspect at a time among its other messages.

func (o *Options) keepsApart() bool { return o.Shared || o.SuspectsApart }

func (o *Options) suspect(e *entry) bool {
	return e.failures > 0 && o.MaxAttempts > 0 && int(e.failures)+1 >= o.MaxAttempts &&
		(e.reason == ReasonConnection || e.reason == ReasonExpired)
}

// Suspect reports whether seq, which Peek has just returned, is a suspect.
func (c *Cursor) Suspect(seq Sequence) bool {
	e := c.win.get(seq)
	return e != nil && c.opts.suspect(e)
}

// onTrial reports whether a suspect is with its consumer, or its outcome is not committed yet.
func (r *retries) onTrial() bool {
	e := r.win.get(r.trial)
	return e != nil && (e.state == leased || e.state == acking || e.state == failing)
}

// SelectForSuspects is Select, except that Peek returns only suspects until the next Select.
func (c *Cursor) SelectForSuspects(o Owner) { c.win.owner, c.retries.suspectsOnly = o, true }

// SuspectDue reports whether a cursor that keeps suspects apart has one to deliver.
func (c *Cursor) SuspectDue(now time.Duration) bool {
	e := c.retries.firstSuspect()
	return e != nil && e.at <= now && c.Recorded()
}

// firstSuspect returns the suspect whose retry comes first, or nil. It is nil unless suspects are kept apart.
func (r *retries) firstSuspect() *entry {
	w := r.win
	if w.counts[waiting] == 0 || !w.opts.keepsApart() {
		return nil
	}
	if w.opts.Ordered {
		if e := w.at(w.head); e.state == waiting && w.opts.suspect(e) {
			return e
		}
		return nil
	}
	r.firstFailed() // moves suspects aside
	return r.firstOf(&r.aside)
}

// EndedLeases counts leases of one member that have ended, for any reason.
type EndedLeases struct {
	Group  uint16
	Member uint64
	Count  int32
}

// TakeEnded returns the leases that have ended since the last call. The slice is valid until the next lease ends.
func (b *Book) TakeEnded() []EndedLeases {
	ended := b.ended
	b.ended = ended[:0]
	return ended
}

// noteEnded records the end of n leases of a member for TakeEnded.
func (w *openSet) noteEnded(member uint64, n int) {
	ended := *w.ended
	if i := len(ended) - 1; i >= 0 && ended[i].Member == member && ended[i].Group == w.group {
		ended[i].Count += int32(n)
		return
	}
	*w.ended = append(ended, EndedLeases{w.group, member, int32(n)})
}
