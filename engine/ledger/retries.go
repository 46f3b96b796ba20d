package ledger

import (
	"cmp"
	"slices"
	"time"
)

// retries orders the open messages that wait to be offered. A message that stops waiting may leave its retry in a heap;
// firstOf and sweep drop those.
type retries struct {
	win    *openSet
	failed retryHeap // failed, returned or freed messages
	aside  retryHeap // suspects, once they have reached the front of failed
	late   retryHeap // deferred messages, which wait by real time
	trial  Sequence  // the last suspect that was handed out
	// reviews says when the host looks at failed messages; see Options.Review.
	reviews retryHeap
	// suspectsOnly is set from SelectForSuspects to the next Select.
	suspectsOnly bool
}

// count returns how many messages wait.
func (r *retries) count() int { return int(r.win.counts[waiting] + r.win.counts[deferred]) }

func (r *retries) reset() { r.failed, r.aside, r.late, r.reviews = nil, nil, nil, nil }

// ready returns the next entry if it is due, or nil.
func (r *retries) ready(now time.Duration) *entry {
	if e := r.next(); e != nil && r.win.clock.due(e) <= now {
		return e
	}
	return nil
}

// next returns the entry to offer next, or nil. In an ordered group only the oldest open message qualifies.
func (r *retries) next() *entry {
	w := r.win
	if r.count() == 0 {
		return nil
	}
	if w.opts.Ordered {
		if e := w.at(w.head); e.state.waits() && !(w.opts.keepsApart() && w.opts.suspect(e)) {
			return e
		}
		return nil
	}
	e, l := r.firstFailed(), r.firstOf(&r.late)
	if e == nil || l != nil && (retry{w.clock.due(l), l.seq}).Before(retry{e.at, e.seq}) {
		return l
	}
	return e
}

// firstFailed returns the first entry that is not deferred, or nil. Suspects wait while another is on trial.
func (r *retries) firstFailed() *entry {
	e := r.firstOf(&r.failed)
	for ; e != nil && r.win.opts.suspect(e); e = r.firstOf(&r.failed) {
		r.aside.Push(r.failed[0])
		r.failed.Pop()
	}
	if len(r.aside) > 0 && !r.win.opts.keepsApart() && !r.onTrial() {
		if s := r.firstOf(&r.aside); s != nil && (e == nil || r.aside[0].Before(r.failed[0])) {
			return s
		}
	}
	return e
}

// firstOf returns the entry of a heap's first retry, and drops outdated retries before it.
func (r *retries) firstOf(h *retryHeap) *entry {
	for len(*h) > 0 {
		e := r.win.get((*h)[0].seq)
		if e != nil && e.state.waits() && e.at == (*h)[0].at && (e.state == deferred) == (h == &r.late) {
			return e
		}
		h.Pop()
	}
	return nil
}

// await makes the entry at pos wait for its next attempt. Its due time must be set.
func (r *retries) await(pos uint64) { r.awaitAs(pos, waiting) }

func (r *retries) awaitAs(pos uint64, s state) {
	r.win.set(pos, s)
	e := r.win.at(pos)
	h := &r.failed
	if s == deferred {
		h = &r.late
	}
	if e.failures > 0 && r.win.opts.Review {
		r.review(e.seq)
	}
	if h.Push(retry{e.at, e.seq}); len(r.failed)+len(r.aside)+len(r.late) >= 2*r.count()+markPlaces {
		r.sweep(&r.failed)
		r.sweep(&r.aside)
		r.sweep(&r.late)
	}
}

// sweep drops outdated and repeated retries.
func (r *retries) sweep(h *retryHeap) {
	slices.SortFunc(*h, func(a, b retry) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq)) })
	*h = slices.DeleteFunc(slices.Compact(*h), func(x retry) bool {
		e := r.win.get(x.seq)
		return e == nil || !e.state.waits() || e.at != x.at
	})
}

// claim takes a waiting message, which Peek has just returned, off its heap and returns its position.
func (r *retries) claim(seq Sequence) uint64 {
	pos, ok := r.win.open(seq)
	if !ok || !r.win.at(pos).state.waits() {
		panic("ledger: Take of a message that Peek did not return") // a bug of the host, whatever clients send
	}
	for _, h := range [3]*retryHeap{&r.failed, &r.aside, &r.late} {
		if len(*h) > 0 && (*h)[0].seq == seq {
			h.Pop()
		}
	}
	return pos
}

// opened offers at once a waiting message that a record has opened. In a book that is not live, restore does.
func (r *retries) opened(seq Sequence) {
	if r.win.clock.live {
		r.failed.Push(retry{0, seq})
	}
}

// deadlines returns the next retry after now, and in real time the next deferred message. Either may be never.
func (r *retries) deadlines(now time.Duration) (wake, delay time.Duration) {
	wake, delay = never, never
	var failed, late *entry
	switch e := r.next(); {
	case !r.win.opts.Ordered && e != nil:
		failed, late = r.firstFailed(), r.firstOf(&r.late)
	case e != nil && e.state == deferred:
		late = e
	default:
		failed = e
	}
	if failed != nil && failed.at > now {
		wake = failed.at
	}
	if e := r.firstSuspect(); e != nil && e.at > now {
		wake = min(wake, e.at)
	}
	if at := r.firstReview().at; at > now {
		wake = min(wake, at)
	}
	if late != nil && r.win.clock.due(late) > now {
		delay = late.at
	}
	return wake, delay
}
