package ledger

import (
	"errors"
	"time"
)

// What a record can get wrong about the history before it.
var (
	errNoStart   = errors.New("its START is missing")
	errGap       = errors.New("it skips messages that were never delivered or dropped")
	errUnknown   = errors.New("the message was never delivered")
	errTooMany   = errors.New("more open messages than the ledger allows")
	errNoFailure = errors.New("the message has no failed attempt")
)

func (c *Cursor) applyStart(floor Sequence, fx *Effects) {
	c.book.empty(c)
	c.skip = 0
	c.lease = never
	c.book.timers.set(c, never)
	c.book.delays.set(c, never)
	c.win.start, c.win.next, c.win.known = floor, floor+1, floor+1
	if c.last = max(c.last, floor); !c.book.live {
		c.last = floor // where the partition ended before may be gone: that is why the cursor was moved
	}
	c.total = Counts{}
	c.begun = true
	if c.book.live && c.moves > 0 {
		c.moves--
	}
	if c.Recorded() {
		fx.ready(c)
	}
}

// applyDeliver opens the messages of a run that are not open yet. The leader opened them when it sent them.
func (r *retries) applyDeliver(first Sequence, count uint32) error {
	w, last := r.win, first+Sequence(count)-1
	w.known = max(w.known, last+1)
	if !w.clock.live && w.counts[deferred] > 0 {
		for pos, _ := w.find(first); pos != w.tail && w.at(pos).seq <= last; pos++ {
			if e := w.at(pos); e.state == deferred { // its time had come, whatever the clock says by now
				e.at = 0
			}
		}
	}
	if last < w.next {
		return nil
	}
	if first > w.next {
		return errGap
	}
	if uint64(w.live)+uint64(last-w.next) >= maxOpen {
		return errTooMany
	}
	if !w.clock.live {
		w.addRun(waiting, leaseRun{count: uint64(last - w.next + 1)})
	}
	for ; w.next <= last; w.next++ {
		w.add(entry{seq: w.next, state: waiting})
		r.opened(w.next)
	}
	return nil
}

// applyDone ends the messages of a run of an ACK, FILTER or DROP.
func (c *Cursor) applyDone(it *Item, i int, now time.Duration) error {
	first, count := it.Run(i)
	last := first + Sequence(count) - 1
	if last >= c.win.next && (it.Kind == KindAck || first > c.win.next) {
		return errUnknown
	}
	var n Counts
	if it.Kind == KindAck && c.keys == nil {
		n.Acked = uint64(c.win.finishAcked(first, last)) + c.win.finishRuns(first, last)
	}
	for pos, _ := c.win.find(first); pos != c.win.tail && c.win.seq(pos) <= last; pos++ {
		e := c.win.at(pos)
		if e.state == done {
			continue
		}
		switch {
		case it.Kind == KindAck:
			n.Acked++
		case it.Kind == KindFilter:
			n.Skipped++
		case e.state == parked || e.state == burying:
			n.Buried++
			n.Dropped++
		default:
			n.Dropped++
		}
		c.win.remove(pos)
		if e.failures > 0 {
			c.book.errorTexts().forget(c.key, e.seq)
		}
		if c.keys != nil {
			c.keys.finish(e.seq, now)
		}
	}
	if last >= c.win.next {
		if passed := uint64(last - c.win.next + 1); it.Kind == KindFilter {
			n.Skipped += passed
		} else {
			n.Dropped += passed
		}
		c.passTo(last + 1)
	}
	c.total.add(n)
	if c.book.live {
		c.run.add(n)
	}
	return nil
}

// passTo moves the cursor over the fresh messages before next.
func (c *Cursor) passTo(next Sequence) {
	c.win.next, c.win.known, c.last = next, next, max(c.last, next-1)
	if next >= c.skip {
		c.skip = 0
	}
}

// applyFailure counts a failed attempt. The message waits for its retry, or goes to spent if it has none left.
func (r *retries) applyFailure(f Failure, now time.Duration, spent func(*entry)) error {
	if f.Sequence >= r.win.next {
		return errUnknown
	}
	pos, ok := r.win.open(f.Sequence)
	if !ok {
		return nil
	}
	e := r.win.at(pos)
	if f.Failures < e.failures || f.Failures == e.failures && e.state != failing {
		return nil // applied before: a snapshot may be ahead of the record
	}
	e.failures, e.reason, e.delayMs = f.Failures, f.Reason, f.DelayMs
	switch {
	case !r.win.clock.live:
		r.win.set(pos, waiting)
		e.at = time.Duration(f.DueMs)
		return nil
	case e.state != failing:
		e.at = roundUp(now + time.Duration(f.DelayMs)*time.Millisecond)
	}
	if r.win.opts.spent(e) {
		r.win.set(pos, exhausted)
		spent(e)
		return nil
	}
	r.await(pos)
	return nil
}

// applyDefer lets a message wait that was opened without having been handed out. A live book did so itself.
func (w *openSet) applyDefer(f Deferral) error {
	if f.Sequence >= w.next {
		return errUnknown
	}
	pos, ok := w.open(f.Sequence)
	if !ok || w.clock.live || w.at(pos).failures > 0 {
		return nil
	}
	w.set(pos, deferred)
	w.delays = true
	e := w.at(pos)
	e.delayMs, e.at = f.DelayMs, time.Duration(f.DueMs)
	return nil
}

// applyExhausted parks a message. A live book passes it to spent.
func (w *openSet) applyExhausted(seq, letters Sequence, spent func(*entry)) error {
	if seq >= w.next {
		return errUnknown
	}
	pos, ok := w.open(seq)
	if !ok {
		return nil
	}
	e := w.at(pos)
	if e.failures == 0 {
		return errNoFailure
	}
	w.set(pos, parked)
	e.delivery = DeliveryID(letters)
	if w.clock.live {
		spent(e)
	}
	return nil
}

// restore turns recorded wall-clock times into monotonic ones, and passes exhausted and parked messages to spent.
func (r *retries) restore(now time.Duration, wallMs uint64, spent func(*entry)) {
	r.win.known = r.win.next
	r.win.shrink()
	r.reset()
	for p := r.win.head; p != r.win.tail; p++ {
		e := r.win.at(p)
		switch e.state {
		case waiting, deferred:
			remaining := min(max(int64(e.at)-int64(wallMs), 0), int64(e.delayMs))
			e.at = 0
			if remaining > 0 {
				e.at = roundUp(now + time.Duration(remaining)*time.Millisecond)
			}
			if e.failures > 0 && r.win.opts.spent(e) {
				r.win.set(p, exhausted)
				spent(e)
				continue
			}
			if remaining == 0 { // its time has come, and it may have been handed out since
				if e.failures > 0 {
					e.delayMs = 0
				}
				r.win.set(p, waiting)
			}
			r.awaitAs(p, e.state)
		case parked:
			spent(e)
		case done, leased, acking, failing, dropping, behind, scheduling, exhausted, parking, burying:
			// only a live book has them
		}
	}
}
