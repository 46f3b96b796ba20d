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
		err = c.timers.applySchedule(it)
	case KindFire:
		var dropped uint64
		dropped, err = c.timers.applyFire(it, &c.retries)
		if c.total.Dropped += dropped; c.book.live {
			c.run.Dropped += dropped
		}
	default:
		if err = c.timers.applyAdopt(&it.Timers); err == nil {
			c.passTo(it.Timers.To)
		}
	}
	if err == nil && c.book.live {
		c.release(fx)
		fx.ready(c)
		c.book.rearm(c, now)
	}
	return err
}

func (t *timers) applySchedule(it *Item) error {
	part := &it.Timers.Span
	if part.Last >= t.win.next {
		return errUnknown
	}
	if it.messages() != uint64(part.Count) {
		return errSpanCount
	}
	for i := range it.Len {
		first, count := it.Run(i)
		pos, _ := t.win.find(first)
		for seq := first; seq < first+Sequence(count); seq, pos = seq+1, pos+1 {
			if pos == t.win.tail || t.win.at(pos).seq != seq || t.win.at(pos).state == done {
				return errNotOpen
			}
			t.win.remove(pos)
		}
	}
	t.win.trim()
	t.totals.scheduled += int(part.Count)
	n := len(t.spans)
	if n == 0 || t.spans[n-1].First != part.First {
		return t.add(part)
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

// add appends a span that follows all others.
func (t *timers) add(added *Span) error {
	if n := len(t.spans); added.Count == 0 || added.First <= t.win.start || n > 0 && t.spans[n-1].Last >= added.First {
		return errSpanOrder
	}
	s := &span{Span: *added}
	t.spans = append(t.spans, s)
	t.byDue.Push(s)
	t.count += uint64(s.Count)
	t.totals.count++
	return nil
}

// applyFire moves messages from a span to r. It returns how many more the span had counted that are no longer stored.
func (t *timers) applyFire(it *Item, r *retries) (dropped uint64, err error) {
	rest, fired := &it.Timers.Span, it.messages()
	s := t.at(rest.First)
	switch {
	case s == nil || s.First != rest.First || s.Last != rest.Last:
		return 0, errSpanOrder
	case fired > MaxFired || fired > uint64(s.Count) || rest.Count != 0 && uint64(rest.Count) != uint64(s.Count)-fired:
		return 0, errSpanCount
	case t.win.live+int(fired) > maxOpen:
		return 0, errTooMany
	}
	if err := t.reopen(it, r); err != nil {
		return 0, err
	}
	t.count -= uint64(s.Count - rest.Count)
	if dropped = uint64(s.Count-rest.Count) - fired; s.Adopted {
		t.absent, dropped = t.absent+dropped, 0
	}
	if s.place == 0 {
		t.firing--
	} else {
		t.byDue.Remove(s.place - 1)
	}
	if rest.Count > 0 {
		s.Oldest, s.Next, s.Count = rest.Oldest, rest.Next, rest.Count
		t.byDue.Push(s)
		return dropped, nil
	}
	i := t.from(s.First)
	t.spans = slices.Delete(t.spans, i, i+1)
	t.totals.count--
	return dropped, nil
}

// reopen puts the messages of a FIRE into the window, to be delivered at once.
func (t *timers) reopen(it *Item, r *retries) error {
	missing := t.totals.reopened[:0]
	for i := range it.Len {
		first, count := it.Run(i)
		for seq := first; seq < first+Sequence(count); seq++ {
			if pos, found := t.win.find(seq); !found {
				missing = append(missing, seq)
			} else if t.win.at(pos).state != done {
				return errOpen
			}
		}
	}
	t.totals.reopened = missing
	t.win.insertHoles(missing)
	for i := range it.Len {
		first, count := it.Run(i)
		pos, _ := t.win.find(first)
		for seq := first; seq < first+Sequence(count); seq, pos = seq+1, pos+1 {
			*t.win.at(pos) = entry{seq: seq, state: waiting}
			t.win.live++
			t.win.count(waiting, 1)
			r.opened(seq)
		}
	}
	return nil
}

// insertHoles gives each of seqs, which ascend and are not in the window, a place there. It costs the entries above the
// lowest of them.
func (w *window) insertHoles(seqs []Sequence) {
	w.expand(w.tail)
	w.reserve(len(seqs))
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

func (t *timers) applyAdopt(ch *TimerChange) error {
	if ch.From != t.win.next {
		return errGap
	}
	if err := t.add(&ch.Span); err != nil {
		return err
	}
	t.absent += uint64(ch.To-ch.From) - uint64(ch.Span.Count)
	return nil
}
