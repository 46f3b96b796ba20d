package ledger

import (
	"errors"
	"slices"
	"time"
)

var (
	errSpanMissingOrOverlaps = errors.New("its span is missing or overlaps another")
	errSpanCountMismatch     = errors.New("its messages do not fit its span")
	errMessageNotOpen        = errors.New("the message is not open")
	errAlreadyOpen           = errors.New("the message is open already")
)

// applySpanItem applies a SCHEDULE, FIRE or ADOPT.
func (c *Cursor) applySpanItem(it *Item, now time.Duration, fx *Effects) (err error) {
	switch it.Kind {
	case KindSchedule:
		err = c.book.ensureSpans(c).applySchedule(it)
	case KindFire:
		var dropped uint64
		dropped, err = c.book.ensureSpans(c).applyFire(it, &c.retries)
		c.finishedSinceStart.Dropped += dropped
		if c.book.replayFinished {
			c.finishedByThisProcess.Dropped += dropped
		}
	default:
		if err = c.book.ensureSpans(c).applyAdopt(&it.Timers); err == nil {
			c.advanceNextFreshTo(it.Timers.To)
		}
	}
	if err == nil && c.book.replayFinished {
		c.markReadyIfUnblocked(fx)
		fx.markReady(c)
		c.book.rearmTimers(c, now)
	}
	return err
}

// applySchedule removes the item's messages from the window, and adds them to the newest span or to a new one.
func (t *delayedSpans) applySchedule(it *Item) error {
	part := &it.Timers.Span
	if part.Last >= t.openSet.nextFresh {
		return errNeverDelivered
	}
	if it.messageCount() != uint64(part.Count) {
		return errSpanCountMismatch
	}
	for i := range it.Len {
		first, count := it.Run(i)
		pos, _ := t.openSet.find(first)
		for seq := first; seq < first+Sequence(count); seq, pos = seq+1, pos+1 {
			if pos == t.openSet.tail || t.openSet.entryAt(pos).seq != seq || t.openSet.entryAt(pos).state == done {
				return errMessageNotOpen
			}
			t.openSet.finishMessage(pos)
		}
	}
	t.openSet.removeFinishedEntries()
	t.bookState.scheduledSinceSnapshot += int(part.Count)
	n := len(t.spans)
	if n == 0 || t.spans[n-1].First != part.First {
		return t.appendSpan(part)
	}
	s := t.spans[n-1]
	if part.Oldest <= s.Last || s.heapIndex == 0 {
		return errSpanMissingOrOverlaps
	}
	s.merge(part)
	t.messageCount += uint64(part.Count)
	t.spansByDueTime.Fix(s.heapIndex - 1)
	return nil
}

// appendSpan adds a span, which must follow all others.
func (t *delayedSpans) appendSpan(added *Span) error {
	if n := len(t.spans); added.Count == 0 || added.First <= t.openSet.initialAckFloor ||
		(n > 0 && t.spans[n-1].Last >= added.First) {
		return errSpanMissingOrOverlaps
	}
	s := &spanEntry{Span: *added}
	t.spans = append(t.spans, s)
	t.spansByDueTime.Push(s)
	t.messageCount += uint64(s.Count)
	t.bookState.spanCount++
	return nil
}

// applyFire applies a committed FIRE item: it moves the item's messages from their span into the window, and queues
// them in r for delivery. The item may also end a span that still counted other messages. Those messages are no longer
// stored, and dropped is their number.
func (t *delayedSpans) applyFire(it *Item, r *retryQueues) (dropped uint64, err error) {
	rest, fired := &it.Timers.Span, it.messageCount()
	s := t.spanAt(rest.First)
	switch {
	case s == nil || s.First != rest.First || s.Last != rest.Last:
		return 0, errSpanMissingOrOverlaps
	case fired > MaxFired || fired > uint64(s.Count) || (rest.Count != 0 && uint64(rest.Count) != uint64(s.Count)-fired):
		return 0, errSpanCountMismatch
	case t.openSet.openCount+int(fired) > maxOpenPerCursor:
		return 0, errTooManyOpen
	}
	if err := t.moveMessagesToWindow(it, r); err != nil {
		return 0, err
	}
	t.messageCount -= uint64(s.Count - rest.Count)
	if dropped = uint64(s.Count-rest.Count) - fired; s.Adopted {
		// For a span from Cursor.Adopt, Count was only an upper bound. The missing messages may never have existed, so
		// do not count them as dropped.
		t.adoptSkippedCount, dropped = t.adoptSkippedCount+dropped, 0
	}
	if s.heapIndex == 0 {
		t.pendingFireCount--
	} else {
		t.spansByDueTime.Remove(s.heapIndex - 1)
	}
	if rest.Count > 0 {
		s.Oldest, s.Next, s.Count = rest.Oldest, rest.Next, rest.Count
		t.spansByDueTime.Push(s)
		return dropped, nil
	}
	i := t.spanIndexAtOrAfter(s.First)
	t.spans = slices.Delete(t.spans, i, i+1)
	t.bookState.spanCount--
	return dropped, nil
}

// moveMessagesToWindow opens the messages that a FIRE item takes out of their span, and queues them in r for immediate
// delivery.
func (t *delayedSpans) moveMessagesToWindow(it *Item, r *retryQueues) error {
	missing := t.bookState.scratchSequences[:0]
	for i := range it.Len {
		first, count := it.Run(i)
		for seq := first; seq < first+Sequence(count); seq++ {
			if pos, found := t.openSet.find(seq); !found {
				missing = append(missing, seq)
			} else if t.openSet.entryAt(pos).state != done {
				return errAlreadyOpen
			}
		}
	}
	t.bookState.scratchSequences = missing
	t.openSet.insertBlankEntries(missing)
	for i := range it.Len {
		first, count := it.Run(i)
		pos, _ := t.openSet.find(first)
		for seq := first; seq < first+Sequence(count); seq, pos = seq+1, pos+1 {
			*t.openSet.entryAt(pos) = openMessage{seq: seq, state: waiting}
			t.openSet.openCount++
			t.openSet.adjustStateCount(waiting, 1)
			r.enqueueDueNow(seq)
		}
	}
	return nil
}

// insertBlankEntries inserts an entry in the state done for each of seqs, for the caller to fill in. seqs must be
// ascending and not in the window yet. Existing entries move toward the tail, so that the window stays sorted.
func (w *window) insertBlankEntries(seqs []Sequence) {
	w.expandRangesToEntries(w.tail)
	w.ensureRingCapacity(len(seqs))
	from := w.tail
	w.tail += uint64(len(seqs))
	for to := w.tail - 1; len(seqs) > 0; to-- {
		if seq := seqs[len(seqs)-1]; from == w.head || w.entryAt(from-1).seq < seq {
			*w.entryAt(to) = openMessage{seq: seq}
			seqs = seqs[:len(seqs)-1]
			continue
		}
		from--
		w.unindexLease(from)
		w.copyEntry(to, w, from)
	}
}

func (t *delayedSpans) applyAdopt(ch *TimerChange) error {
	if ch.From != t.openSet.nextFresh {
		return errSequenceGap
	}
	if err := t.appendSpan(&ch.Span); err != nil {
		return err
	}
	t.adoptSkippedCount += uint64(ch.To-ch.From) - uint64(ch.Span.Count)
	return nil
}
