package ledger

import "time"

// A lost consumer uses up an attempt of everything that it held, although it may have died of one message. A message
// whose last attempt follows such a loss is a suspect. The host delivers it alone, so that a consumer that dies again
// takes only the guilty message to the dead letters.
//
// A cursor with an owner offers one suspect at a time among its other messages. A shared cursor offers any number, but
// only after SelectForSuspects.

func (c *Cursor) suspect(e *entry) bool {
	return e.failures > 0 && int(e.failures)+1 == c.opts.MaxAttempts &&
		(e.reason == ReasonConnection || e.reason == ReasonExpired)
}

// Suspect reports whether seq, which Peek has just returned, is a suspect.
func (c *Cursor) Suspect(seq Sequence) bool {
	e := c.win.get(seq)
	return e != nil && c.suspect(e)
}

// onTrial reports whether a suspect is with its consumer, or its outcome is not committed yet.
func (c *Cursor) onTrial() bool {
	e := c.win.get(c.trial)
	return e != nil && (e.state == leased || e.state == acking || e.state == failing)
}

// SelectForSuspects is Select, except that Peek returns only suspects until the next Select.
func (c *Cursor) SelectForSuspects(o Owner) { c.owner, c.suspectsOnly = o, true }

// SuspectDue reports whether a shared cursor has a suspect to deliver.
func (c *Cursor) SuspectDue(now time.Duration) bool {
	e := c.firstSuspect()
	return e != nil && e.at <= now && c.Recorded()
}

// firstSuspect returns the suspect of a shared cursor whose retry comes first, or nil.
func (c *Cursor) firstSuspect() *entry {
	if !c.opts.Shared || c.counts[waiting] == 0 {
		return nil
	}
	c.firstFailed() // moves suspects aside
	return c.firstOf(&c.aside)
}

func (c *Cursor) peekSuspect(now time.Duration) (seq Sequence, attempt uint16, ok bool) {
	if e := c.firstSuspect(); e != nil && e.at <= now {
		return e.seq, e.failures + 1, true
	}
	return 0, 0, false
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

// noteEnded records the end of the lease at pos for TakeEnded.
func (c *Cursor) noteEnded(pos uint64) {
	b, member := c.book, c.owner.Member
	if c.opts.Shared {
		member = c.win.holder(pos)
	}
	if n := len(b.ended) - 1; n >= 0 && b.ended[n].Member == member && b.ended[n].Group == c.key.Group {
		b.ended[n].Count++
		return
	}
	b.ended = append(b.ended, EndedLeases{c.key.Group, member, 1})
}
