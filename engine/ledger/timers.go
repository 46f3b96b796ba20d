package ledger

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// A deferred message costs an entry in the window of every group. Where there are many, the host keeps them in spans instead:
//
//	SCHEDULE  moves fresh messages into a span. They are opened by a DELIVER and leave the window when the item is committed.
//	FIRE      moves messages from a span back into the window, where they wait like any message that a restart found in flight.
//	ADOPT     passes over messages that retention has removed, with a span for the delayed ones among them that it has kept.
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

// ScheduledSinceSnapshot returns how many messages were added to spans since AppendSnapshot. Their records are small, but replaying them
// costs time for each message.
func (b *Book) ScheduledSinceSnapshot() int { return b.spans.scheduled }

// timers are the spans of a cursor.
type timers struct {
	spans []*span               // disjoint, by sequence
	byDue container.Heap[*span] // those without a FIRE under way
	count uint64                // of the messages in spans
	// absent counts the sequences since the cursor's start that were never the group's: retention had removed them.
	absent uint64
	firing int // FIREs that are queued or proposed

	// open is the First of the span that fresh messages are added to, or 0. It takes every delayed message up to openUntil that is due
	// at openDueMs or later; that is what lets a span do without a list.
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

// at returns the span whose range has seq, or nil. t may be nil.
func (t *timers) at(seq Sequence) *span {
	if t == nil {
		return nil
	}
	if i := t.from(seq); i < len(t.spans) && t.spans[i].First <= seq {
		return t.spans[i]
	}
	return nil
}

func (c *Cursor) needTimers() *timers {
	if c.timers == nil {
		c.timers = new(timers)
	}
	return c.timers
}

func (c *Cursor) dropTimers() {
	if c.timers != nil {
		c.book.spans.count -= len(c.timers.spans)
		c.timers = nil
	}
}

// HasSpans reports whether any message waits in a span.
func (c *Cursor) HasSpans() bool { return c.timers != nil && len(c.timers.spans) > 0 }

// Spans returns the number of spans.
func (c *Cursor) Spans() int {
	if c.timers == nil {
		return 0
	}
	return len(c.timers.spans)
}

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
	if !c.HasSpans() {
		return false
	}
	i := c.timers.from(first)
	return i < len(c.timers.spans) && c.timers.spans[i].Oldest <= last
}

// Needs returns the oldest unfinished message that has to stay in the partition, which begins at first. It leaves out deferred and
// scheduled messages, which the host can keep elsewhere.
func (c *Cursor) Needs(first Sequence) Sequence {
	for pos, _ := c.win.find(first); pos != c.win.tail; pos++ {
		if e := c.win.at(pos); e.state != done && e.state != deferred {
			return e.seq
		}
	}
	return c.next
}

// Resident returns how many deferred messages are in the cursor's window, and in all windows that share its Room.
func (c *Cursor) Resident() (own, all int) { return int(c.counts[deferred]), c.book.room.deferred.open }

// OpenSpan begins a span with the next fresh message. Until it is closed, the host has to Schedule every fresh delayed message for which
// SpanTakes is true. The span ends with until at the latest. OpenSpan reports false if the cursor cannot have another span.
func (c *Cursor) OpenSpan(until Sequence, minDueMs uint64) bool {
	if c.opts.Ordered || c.Spans() >= MaxSpans || c.book.spans.count >= MaxBookSpans {
		return false
	}
	t := c.needTimers()
	t.open, t.openUntil, t.openDueMs = c.next, min(until, c.next+MaxSpanWidth-1), minDueMs
	return true
}

// CloseSpan ends the open span, if there is one.
func (c *Cursor) CloseSpan() {
	if c.timers != nil {
		c.timers.open = 0
	}
}

// SpanTakes reports whether the next fresh message, which is delayed, belongs to the open span.
func (c *Cursor) SpanTakes(dueMs uint64) bool {
	t := c.timers
	return t != nil && t.open != 0 && c.next <= t.openUntil && dueMs >= t.openDueMs
}

// Schedule adds the next fresh message, which SpanTakes, to the open span, with up to count-1 more of the same record. Like TakeRun it must
// stay within FreshRoom. It uses a delivery id for each, which nobody gets, and returns their number.
func (c *Cursor) Schedule(count int, delivery DeliveryID, storedMs, dueMs uint64) int {
	t, q := c.timers, c.events()
	count = min(count, int(t.openUntil-c.next+1))
	first := c.next
	for i := range count {
		c.push(entry{seq: c.next, state: scheduling})
		q.deliver(c.next, delivery+DeliveryID(i), c.owner)
		c.next++
	}
	n := len(q.timers)
	if n == 0 || q.timers[n-1].kind != KindSchedule || q.timers[n-1].Span.First != t.open || len(q.timers[n-1].runs) == MaxFired {
		q.timers = append(q.timers, timerEvent{kind: KindSchedule, TimerChange: TimerChange{Span: Span{First: t.open, Oldest: first, Next: LastTurn}}})
	}
	ev := &q.timers[len(q.timers)-1]
	ev.Span.Add(first, c.next-1, storedMs, dueMs)
	ev.runs = extend(ev.runs, run{first, uint32(count)})
	return count
}

// DueSpan returns the span with the earliest turn, for i = 0, and for 1 and 2 two spans of which one comes second. Spans with a FIRE under
// way are left out.
func (c *Cursor) DueSpan(i int) (Span, bool) {
	if c.timers == nil || i >= len(c.timers.byDue) {
		return Span{}, false
	}
	return c.timers.byDue[i].Span, true
}

// NewestSpan returns the span with the highest sequences. The cursor must have one.
func (c *Cursor) NewestSpan() Span { return c.timers.spans[len(c.timers.spans)-1].Span }

// BlockingSpan returns the span that an ordered group waits for: it has the oldest unfinished message.
func (c *Cursor) BlockingSpan() (Span, bool) {
	if !c.blocked() {
		return Span{}, false
	}
	return c.timers.spans[0].Span, true
}

func (c *Cursor) blocked() bool {
	return c.HasSpans() && c.opts.Ordered && (c.win.live == 0 || c.timers.spans[0].Oldest < c.win.at(c.win.head).seq)
}

// Growing reports whether messages may still be added to a span.
func (c *Cursor) Growing(s *Span) bool {
	t := c.timers
	return t.open == s.First || c.counts[scheduling] > 0 && t.spans[len(t.spans)-1].First == s.First
}

// Seal closes a span if it is the open one, and reports whether it has its final extent. If not, the cursor is reported as ready when it may.
func (c *Cursor) Seal(s *Span) bool {
	if c.timers.open == s.First {
		c.CloseSpan()
	}
	return !c.Growing(s)
}

// FireRoom returns how many messages may be fired now. It is 0 while earlier ones are under way or wait to be handed out, and while the
// window is full.
func (c *Cursor) FireRoom(now time.Duration) int {
	switch {
	case !c.Recorded() || c.timers.firing > 0:
		return 0
	case c.opts.Ordered && c.blocked():
		return MaxFired
	case c.opts.Ordered || c.win.live >= maxOpen/4*3:
		return 0
	}
	if e := c.nextRetry(); e != nil && c.due(e) <= now {
		return 0
	}
	if !c.openOrWait() {
		c.held = true
		return 0
	}
	handed, q := c.handedOut(), &c.book.room.handed
	return min(MaxFired, c.opts.MaxOpen-handed, max(1, openShare-handed, (q.most-q.open-handed)/2))
}

// Fire queues the move of up to MaxFired messages, in ascending order, from a sealed span into the window. oldest and next describe the messages
// that remain; oldest is 0 if there are none, and what the span has counted beyond them is then dropped. Fire reports false if the span
// has changed since the host got it.
func (c *Cursor) Fire(was *Span, fired []Sequence, oldest Sequence, next Turn) bool {
	s := c.timers.at(was.First)
	if s == nil || s.Span != *was || s.place == 0 || !c.Recorded() {
		return false
	}
	ev := timerEvent{kind: KindFire, TimerChange: TimerChange{Span: s.Span}}
	if ev.Span.Count = 0; oldest != 0 && int(s.Count) > len(fired) {
		ev.Span.Oldest, ev.Span.Next, ev.Span.Count = oldest, next, s.Count-uint32(len(fired))
	}
	for _, seq := range fired {
		ev.runs = extend(ev.runs, run{seq, 1})
	}
	c.timers.byDue.Remove(s.place - 1)
	c.timers.firing++
	c.events().timers = append(c.events().timers, ev)
	return true
}

// expireSpans drops the spans that end before first. One that is busy or reaches further finds out what is left when it fires.
func (c *Cursor) expireSpans(first Sequence) {
	if c.timers == nil {
		return
	}
	for _, s := range c.timers.spans[:c.timers.from(first)] {
		if c.Seal(&s.Span) {
			c.Fire(&s.Span, nil, 0, 0)
		}
	}
}

// Skipping reports whether a Skip or an Adopt is under way.
func (c *Cursor) Skipping() bool { return c.skip != 0 }

// Adopt queues the passing over of the fresh messages before first, which retention has removed. kept are the delayed messages among them
// that are still stored, in order; the others are not counted as the group's. Nothing fresh is delivered until it is committed.
func (c *Cursor) Adopt(kept []Span, first Sequence) {
	if first <= c.next || c.skip != 0 || !c.Recorded() || len(kept) == 0 {
		return
	}
	c.CloseSpan()
	c.skip = first
	from, q := c.next, c.events()
	for i, s := range kept {
		to := s.Last + 1
		if i == len(kept)-1 {
			to = first
		}
		q.timers = append(q.timers, timerEvent{kind: KindAdopt, TimerChange: TimerChange{Span: s.From(from), From: from, To: to}})
		from = to
	}
}

// addTo adds the spans to a cursor's numbers. t may be nil, here and below.
func (t *timers) addTo(s *Stats) {
	if t == nil {
		return
	}
	s.Start += Sequence(t.absent)
	s.Unsettled += t.count
	s.Deferred += t.count
}

func (t *timers) notDue(wallMs uint64) (n uint64) {
	if t == nil {
		return 0
	}
	for _, s := range t.spans {
		n += s.notDue(wallMs)
	}
	return n
}

// cover returns the union of list and the ranges of the spans.
func (t *timers) cover(list []Range) []Range {
	if t == nil {
		return list
	}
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
