package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// maxSetAside bounds the messages of a partition that SetAside takes, since the host reads each of them twice.
const maxSetAside = 64

// Waitlist lets the host rearrange the messages of a cursor that wait to be delivered. Nothing here is recorded.
type Waitlist struct{ r *retries }

// WaitlistOf returns the waitlist of c.
func WaitlistOf(c *Cursor) Waitlist { return Waitlist{&c.retries} }

// Resequence has the messages that are due offered in the order of their sequences, as after Restore. The host calls
// it for a new owner. At other times retries keep the order of their due times, so that none can starve.
func (l Waitlist) Resequence(now time.Duration) {
	w := l.r.win
	if w.counts[waiting] == 0 || mutant.Is("returned-first") {
		return
	}
	for pos := w.head; pos != w.ringEnd(); pos++ {
		if e := w.slot(pos); e.state == waiting && e.at != 0 && e.at <= now {
			e.at = 0
			l.r.await(pos)
		}
	}
}

// SetAside has seq, which Peek of a shared cursor has just returned, wait among the suspects for its next delivery. It
// reports false if too many wait there. A fresh message is opened under the delivery id, which nobody gets.
func (c *Cursor) SetAside(seq Sequence, delivery DeliveryID, now time.Duration) bool {
	w := &c.win
	if len(c.retries.aside) >= maxSetAside {
		return false
	}
	if seq == w.next {
		w.addUnsent(c.events(), waiting, 1, delivery)
	}
	pos := c.retries.claim(seq)
	w.set(pos, waiting)
	w.at(pos).at = now
	c.retries.aside.Push(retry{now, seq})
	c.book.rearm(c, now)
	return true
}

// NextIsSetAside reports whether the first message among the suspects is there only because of SetAside.
func (l Waitlist) NextIsSetAside() bool {
	e := l.r.firstSuspect()
	return e != nil && !l.r.win.opts.suspect(e)
}

// NextReview returns a failed message for which the host has to check whether the group still wants it; see
// Options.Review. If the cursor is Recorded, the host then calls Cursor.Filter or Cursor.Reviewed.
func (l Waitlist) NextReview(now time.Duration) (seq Sequence, ok bool) {
	next := l.r.firstReview()
	return next.seq, next.at <= now
}

// Reviewed ends the review that NextReview has just returned. Unless again is 0, another one follows after that time
// if the message is still waiting.
func (c *Cursor) Reviewed(again, now time.Duration) {
	r := &c.retries
	if seq := r.reviews.Pop().seq; again > 0 {
		r.reviews.Push(retry{roundUp(now + again), seq})
	}
	c.book.rearm(c, now)
}

// firstReview returns the earliest review of a waiting message. Its time is never if there is none.
func (r *retries) firstReview() retry {
	for ; len(r.reviews) > 0; r.reviews.Pop() {
		if _, ok := r.win.in(r.reviews[0].seq, waiting); ok {
			return r.reviews[0]
		}
	}
	return retry{at: never}
}

// review asks for a review of seq. Earlier attempts leave theirs behind, so it starts afresh when there are too many.
func (r *retries) review(seq Sequence) {
	if r.reviews.Push(retry{0, seq}); len(r.reviews) > 4*r.win.live+markPlaces {
		r.reviewAll()
	}
}

// reviewAll replaces the reviews by an immediate one for each failed message that waits.
func (r *retries) reviewAll() {
	r.reviews = nil
	for pos := r.win.head; r.win.opts.Review && pos != r.win.ringEnd(); pos++ {
		if e := r.win.slot(pos); e.state == waiting && e.failures > 0 {
			r.reviews.Push(retry{0, e.seq})
		}
	}
}

// reconsider applies new options, under which other messages may be suspects or unwanted.
func (r *retries) reconsider() {
	for _, x := range r.aside {
		r.failed.Push(x)
	}
	r.aside = nil
	r.reviewAll()
}
