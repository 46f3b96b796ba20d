package ledger

import (
	"errors"
	"slices"
	"time"
)

var (
	errSpanOrder = errors.New("its span is missing or overlaps another")
	errSpanCount = errors.New("its messages do not fit its span")
	errNotOpen   = errors.New("the message is not open")
	errOpen      = errors.New("the message is open already")
)

// applyTimers applies a SCHEDULE, FIRE or ADOPT.
func (c *Cursor) applyTimers(it *Item, now time.Duration, fx *Effects) (err error) {
	switch it.Kind {
	case KindSchedule:
		err = c.applySchedule(it)
	case KindFire:
		err = c.applyFire(it)
	default:
		err = c.applyAdopt(&it.Timers)
	}
	if err == nil && c.book.live {
		c.release(fx)
		fx.ready(c)
		c.rearm(now)
	}
	return err
}

func (c *Cursor) applySchedule(it *Item) error {
	part := &it.Timers.Span
	if part.Last >= c.next {
		return errUnknown
	}
	if it.messages() != uint64(part.Count) {
		return errSpanCount
	}
	for i := range it.Len {
		first, count := it.Run(i)
		pos, _ := c.win.find(first)
		for seq := first; seq < first+Sequence(count); seq, pos = seq+1, pos+1 {
			if pos == c.win.tail || c.win.at(pos).seq != seq || c.win.at(pos).state == done {
				return errNotOpen
			}
			c.finish(pos)
		}
	}
	c.win.trim()
	c.book.spans.scheduled += int(part.Count)
	t := c.needTimers()
	n := len(t.spans)
	if n == 0 || t.spans[n-1].First != part.First {
		return c.addSpan(part)
	}
	s := t.spans[n-1]
	if part.Oldest <= s.Last || s.place == 0 {
		return errSpanOrder
	}
	s.join(part)
	t.count += uint64(part.Count)
	t.byDue.Fix(s.place - 1)
	return nil
}

// addSpan appends a span that follows all others.
func (c *Cursor) addSpan(added *Span) error {
	t := c.needTimers()
	if n := len(t.spans); added.Count == 0 || added.First <= c.start || n > 0 && t.spans[n-1].Last >= added.First {
		return errSpanOrder
	}
	s := &span{Span: *added}
	t.spans = append(t.spans, s)
	t.byDue.Push(s)
	t.count += uint64(s.Count)
	c.book.spans.count++
	return nil
}

func (c *Cursor) applyFire(it *Item) error {
	t, rest, fired := c.timers, &it.Timers.Span, it.messages()
	s := t.at(rest.First)
	switch {
	case s == nil || s.First != rest.First || s.Last != rest.Last:
		return errSpanOrder
	case fired > MaxFired || fired > uint64(s.Count) || rest.Count != 0 && uint64(rest.Count) != uint64(s.Count)-fired:
		return errSpanCount
	case c.win.live+int(fired) > maxOpen:
		return errTooMany
	}
	if err := c.reopen(it); err != nil {
		return err
	}
	t.count -= uint64(s.Count - rest.Count)
	if missing := uint64(s.Count-rest.Count) - fired; s.Adopted {
		t.absent += missing
	} else if c.total.Dropped += missing; c.book.live {
		c.run.Dropped += missing
	}
	if s.place == 0 {
		t.firing--
	} else {
		t.byDue.Remove(s.place - 1)
	}
	if rest.Count > 0 {
		s.Oldest, s.Next, s.Count = rest.Oldest, rest.Next, rest.Count
		t.byDue.Push(s)
		return nil
	}
	i := t.from(s.First)
	t.spans = slices.Delete(t.spans, i, i+1)
	c.book.spans.count--
	return nil
}

// reopen puts the messages of a FIRE into the window, to be delivered at once.
func (c *Cursor) reopen(it *Item) error {
	missing := c.book.spans.reopened[:0]
	for i := range it.Len {
		first, count := it.Run(i)
		for seq := first; seq < first+Sequence(count); seq++ {
			if pos, found := c.win.find(seq); !found {
				missing = append(missing, seq)
			} else if c.win.at(pos).state != done {
				return errOpen
			}
		}
	}
	c.book.spans.reopened = missing
	c.win.insertHoles(missing)
	for i := range it.Len {
		first, count := it.Run(i)
		pos, _ := c.win.find(first)
		for seq := first; seq < first+Sequence(count); seq, pos = seq+1, pos+1 {
			*c.win.at(pos) = entry{seq: seq, state: waiting}
			c.win.live++
			c.enter(waiting)
			if c.book.live {
				c.retry.Push(retry{0, seq})
			}
		}
	}
	return nil
}

// insertHoles gives each of seqs, which ascend and are not in the window, a place there. It costs the entries above the lowest of them.
func (w *window) insertHoles(seqs []Sequence) {
	if need := int(w.tail-w.head) + len(seqs); need > len(w.ring) {
		size := max(16, len(w.ring))
		for size < need {
			size *= 2
		}
		w.resize(size)
	}
	from := w.tail
	w.tail += uint64(len(seqs))
	for to := w.tail - 1; len(seqs) > 0; to-- {
		if seq := seqs[len(seqs)-1]; from == w.head || w.at(from-1).seq < seq {
			*w.at(to) = entry{seq: seq}
			seqs = seqs[:len(seqs)-1]
			continue
		}
		from--
		w.unlease(from)
		w.put(to, w, from)
	}
}

func (c *Cursor) applyAdopt(ch *TimerChange) error {
	if ch.From != c.next {
		return errGap
	}
	if err := c.addSpan(&ch.Span); err != nil {
		return err
	}
	c.timers.absent += uint64(ch.To-ch.From) - uint64(ch.Span.Count)
	c.next, c.known, c.last = ch.To, ch.To, max(c.last, ch.To-1)
	if c.next >= c.skip {
		c.skip = 0
	}
	return nil
}
