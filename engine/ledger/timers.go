package ledger

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// A deferred message costs an entry in the window of every group. Where there are many, the host keeps them in spans
// instead:
//
//	SCHEDULE  moves fresh messages into a span. A DELIVER opens them, and they leave the window at the commit.
//	FIRE      moves messages from a span back into the window, where they are offered at once.
//	ADOPT     passes over messages that retention has removed, with a span for the delayed ones that it has kept.
//
// Spans change only in Apply, so they are the same on every node.

const (
	// MaxSpans bounds the spans of one cursor and MaxBookSpans those of a book. Adopted spans may exceed both.
	MaxSpans     = 1 << 17
	MaxBookSpans = 1 << 20
	// MaxFired is the most messages of one FIRE, and the most runs of a SCHEDULE.
	MaxFired = 4096
)

// spanTotals is what a book knows about the spans of all its cursors.
type spanTotals struct {
	count     int
	scheduled int        // messages, since the last snapshot
	reopened  []Sequence // scratch
}

// ScheduledSinceSnapshot returns how many messages were added to spans since AppendSnapshot. Their records are small,
// but replaying them costs time for each message.
func (b *Book) ScheduledSinceSnapshot() int { return b.spans.scheduled }

// timers are the spans of a cursor.
type timers struct {
	win    *openSet
	totals *spanTotals

	spans []*span               // disjoint, by sequence
	byDue container.Heap[*span] // those without a FIRE under way
	count uint64                // of the messages in spans
	// absent counts the sequences since the cursor's start that were never the group's: retention had removed them.
	absent uint64
	firing int // FIREs that are queued or proposed

	// open is the First of the span that fresh messages are added to, or 0. It takes every delayed message up to
	// openUntil that is due at openDueMs or later; that is what lets a span do without a list.
	open, openUntil Sequence
	openDueMs       uint64
}

type span struct {
	Span
	place int // in byDue, plus 1; 0 while a FIRE is under way
}

func (s *span) Before(o *span) bool {
	return cmp.Or(cmp.Compare(s.Next.DueMs(), o.Next.DueMs()), cmp.Compare(s.First, o.First)) < 0
}
func (s *span) Moved(place int) { s.place = place }

// from returns the index of the first span that reaches seq.
func (t *timers) from(seq Sequence) int {
	return sort.Search(len(t.spans), func(i int) bool { return t.spans[i].Last >= seq })
}

// at returns the span whose range has seq, or nil.
func (t *timers) at(seq Sequence) *span {
	if i := t.from(seq); i < len(t.spans) && t.spans[i].First <= seq {
		return t.spans[i]
	}
	return nil
}

// reset drops all spans.
func (t *timers) reset() {
	t.totals.count -= len(t.spans)
	*t = timers{win: t.win, totals: t.totals}
}

// HasSpans reports whether any message waits in a span.
func (c *Cursor) HasSpans() bool { return len(c.timers.spans) > 0 }

// Spans returns the number of spans.
func (c *Cursor) Spans() int { return len(c.timers.spans) }

// SpanAt returns the span whose range has seq.
func (c *Cursor) SpanAt(seq Sequence) (Span, bool) {
	if s := c.timers.at(seq); s != nil {
		return s.Span, true
	}
	return Span{}, false
}

// Scheduled reports whether a delayed message waits in a span. dueMs is from its record.
func (c *Cursor) Scheduled(seq Sequence, dueMs uint64) bool {
	s := c.timers.at(seq)
	return s != nil && s.Holds(seq, dueMs)
}

// Holds reports whether the group has passed a delayed message and not finished it.
func (c *Cursor) Holds(seq Sequence, dueMs uint64) bool {
	return c.win.get(seq) != nil || c.Scheduled(seq, dueMs)
}

// MayHold reports whether the group may have passed a message from first to last and not finished it.
func (c *Cursor) MayHold(first, last Sequence) bool {
	for pos, _ := c.win.find(first); pos != c.win.tail && c.win.at(pos).seq <= last; pos++ {
		if c.win.at(pos).state != done {
			return true
		}
	}
	i := c.timers.from(first)
	return i < len(c.timers.spans) && c.timers.spans[i].Oldest <= last
}

// Needs returns the oldest unfinished message that has to stay in the partition, which begins at first. It leaves out
// deferred and scheduled messages, which the host can keep elsewhere.
func (c *Cursor) Needs(first Sequence) Sequence {
	for pos, _ := c.win.find(first); pos != c.win.tail; pos++ {
		if e := c.win.at(pos); e.state != done && e.state != deferred {
			return e.seq
		}
	}
	return c.win.next
}

// Resident returns how many deferred messages are in the cursor's window, and in all windows that share its Room.
func (c *Cursor) Resident() (own, all int) {
	return int(c.win.counts[deferred]), c.book.room.deferred.open
}

// OpenSpan begins a span with the next fresh message. Until it is closed, the host has to Schedule every fresh delayed
// message for which SpanTakes is true. The span ends with until at the latest. OpenSpan reports false if the cursor
// cannot have another span.
func (c *Cursor) OpenSpan(until Sequence, minDueMs uint64) bool {
	return c.timers.begin(until, minDueMs)
}

func (t *timers) begin(until Sequence, minDueMs uint64) bool {
	if t.win.opts.Ordered || len(t.spans) >= MaxSpans || t.totals.count >= MaxBookSpans {
		return false
	}
	t.open, t.openUntil, t.openDueMs = t.win.next, min(until, t.win.next+MaxSpanWidth-1), minDueMs
	return true
}

// CloseSpan ends the open span, if there is one.
func (c *Cursor) CloseSpan() { c.timers.open = 0 }

// SpanTakes reports whether the next fresh message, which is delayed, belongs to the open span.
func (c *Cursor) SpanTakes(dueMs uint64) bool { return c.timers.takes(dueMs) }

func (t *timers) takes(dueMs uint64) bool {
	return t.open != 0 && t.win.next <= t.openUntil && dueMs >= t.openDueMs
}

// Schedule adds the next fresh message, which SpanTakes, to the open span, with up to count-1 more of the same record.
// Like TakeRun it must stay within FreshRoom. It uses a delivery id for each, which nobody gets, and returns their
// number.
func (c *Cursor) Schedule(count int, delivery DeliveryID, storedMs, dueMs uint64) int {
	return c.timers.schedule(c.events(), count, delivery, storedMs, dueMs)
}

func (t *timers) schedule(q *queue, count int, delivery DeliveryID, storedMs, dueMs uint64) int {
	count = min(count, int(t.openUntil-t.win.next+1))
	first := t.win.next
	t.win.addUnsent(q, scheduling, count, delivery)
	n := len(q.timers)
	if n == 0 || q.timers[n-1].kind != KindSchedule || q.timers[n-1].Span.First != t.open ||
		len(q.timers[n-1].runs) == MaxFired {
		s := Span{First: t.open, Oldest: first, Next: LastTurn}
		q.timers = append(q.timers, timerEvent{kind: KindSchedule, TimerChange: TimerChange{Span: s}})
	}
	ev := &q.timers[len(q.timers)-1]
	ev.Span.Add(first, t.win.next-1, storedMs, dueMs)
	ev.runs = extend(ev.runs, run{first, uint32(count)})
	return count
}

// DueSpan returns the span with the earliest turn, for i = 0, and for 1 and 2 two spans of which one comes second.
// Spans with a FIRE under way are left out.
func (c *Cursor) DueSpan(i int) (Span, bool) {
	if i >= len(c.timers.byDue) {
		return Span{}, false
	}
	return c.timers.byDue[i].Span, true
}

// NewestSpan returns the span with the highest sequences. The cursor must have one.
func (c *Cursor) NewestSpan() Span { return c.timers.spans[len(c.timers.spans)-1].Span }

// BlockingSpan returns the span that an ordered group waits for: it has the oldest unfinished message.
func (c *Cursor) BlockingSpan() (Span, bool) {
	if !c.timers.blocking() {
		return Span{}, false
	}
	return c.timers.spans[0].Span, true
}

// blocking reports whether an ordered group's oldest unfinished message is in a span.
func (t *timers) blocking() bool {
	return len(t.spans) > 0 && t.win.opts.Ordered && t.spans[0].Oldest < t.win.oldest()
}

// Growing reports whether messages may still be added to a span.
func (c *Cursor) Growing(s *Span) bool { return c.timers.growing(s) }

func (t *timers) growing(s *Span) bool {
	return t.open == s.First || t.win.counts[scheduling] > 0 && t.spans[len(t.spans)-1].First == s.First
}

// Seal closes a span if it is the open one, and reports whether it has its final extent. If not, the cursor is reported
// as ready when it may.
func (c *Cursor) Seal(s *Span) bool {
	if c.timers.open == s.First {
		c.CloseSpan()
	}
	return !c.Growing(s)
}

// FireRoom returns how many messages may be fired now. It is 0 while earlier ones are under way or wait to be handed
// out, and while the window is full.
func (c *Cursor) FireRoom(now time.Duration) int {
	switch {
	case !c.Recorded() || c.timers.firing > 0:
		return 0
	case c.timers.blocking():
		return MaxFired
	case c.opts.Ordered || c.win.live >= maxOpen/4*3 || c.retries.ready(now) != nil:
		return 0
	case !c.hasRoom(leased):
		c.held = true
		return 0
	}
	return min(MaxFired, c.win.spare())
}

// Fire queues the move of up to MaxFired messages, in ascending order, from a sealed span into the window. oldest and
// next describe the messages that remain; oldest is 0 if there are none, and what the span has counted beyond them is
// then dropped. Fire reports false if the span has changed since the host got it.
func (c *Cursor) Fire(was *Span, fired []Sequence, oldest Sequence, next Turn) bool {
	if !c.Recorded() || !c.timers.claim(was) {
		return false
	}
	q := c.events()
	q.timers = append(q.timers, fireEvent(was, fired, oldest, next))
	return true
}

// claim marks a span as firing, unless it is already or has changed.
func (t *timers) claim(was *Span) bool {
	s := t.at(was.First)
	if s == nil || s.Span != *was || s.place == 0 {
		return false
	}
	t.byDue.Remove(s.place - 1)
	t.firing++
	return true
}

func fireEvent(s *Span, fired []Sequence, oldest Sequence, next Turn) timerEvent {
	ev := timerEvent{kind: KindFire, TimerChange: TimerChange{Span: *s}}
	if ev.Span.Count = 0; oldest != 0 && int(s.Count) > len(fired) {
		ev.Span.Oldest, ev.Span.Next, ev.Span.Count = oldest, next, s.Count-uint32(len(fired))
	}
	for _, seq := range fired {
		ev.runs = extend(ev.runs, run{seq, 1})
	}
	return ev
}

// Skipping reports whether a Skip or an Adopt is under way.
func (c *Cursor) Skipping() bool { return c.skip != 0 }

// Adopt queues the passing over of the fresh messages before first, which retention has removed. kept are the delayed
// messages among them that are still stored, in order; the others are not counted as the group's. Nothing fresh is
// delivered until it is committed.
func (c *Cursor) Adopt(kept []Span, first Sequence) {
	if first <= c.win.next || c.skip != 0 || !c.Recorded() || len(kept) == 0 {
		return
	}
	c.CloseSpan()
	c.skip = first
	from, q := c.win.next, c.events()
	for i, s := range kept {
		to := s.Last + 1
		if i == len(kept)-1 {
			to = first
		}
		q.timers = append(q.timers, timerEvent{kind: KindAdopt, TimerChange: TimerChange{s.From(from), from, to}})
		from = to
	}
}

// addTo adds the spans to a cursor's numbers.
func (t *timers) addTo(s *Stats) {
	s.Start += Sequence(t.absent)
	s.Unsettled += t.count
	s.Deferred += t.count
}

func (t *timers) notDue(wallMs uint64) (n uint64) {
	for _, s := range t.spans {
		n += s.notDue(wallMs)
	}
	return n
}

// cover returns the union of list and the ranges of the spans.
func (t *timers) cover(list []Range) []Range {
	for _, s := range t.spans {
		list = append(list, Range{s.Oldest, s.Last})
	}
	slices.SortFunc(list, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	merged := list[:0]
	for _, r := range list {
		if n := len(merged); n > 0 && r.First <= merged[n-1].Last+1 {
			merged[n-1].Last = max(merged[n-1].Last, r.Last)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}
