package ledger

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// Each deferred message needs an entry in the window of every consumer group. When there are many delayed messages, the
// delivery loop keeps them in spans instead, which need no entries. Three kinds of items change spans:
//
//	SCHEDULE  moves fresh messages into a span. A DELIVER opens them, and they leave the window at the commit.
//	FIRE      moves messages from a span back into the window, where they are offered at once.
//	ADOPT     skips messages that retention has removed, and adds a span for the delayed ones that are still stored.
//
// Spans change only in Apply, so they are the same on every node.

const (
	// MaxSpans limits the spans of one cursor, and MaxBookSpans limits those of a whole book. Cursor.Adopt ignores both
	// limits.
	MaxSpans     = 1 << 17
	MaxBookSpans = 1 << 20
	// MaxFired is the most messages that one call of Cursor.Fire may move out of a span. It also limits the number of
	// ranges in one SCHEDULE item.
	MaxFired = 4096
)

// bookSpanState is the state that the delayedSpans of a book share.
type bookSpanState struct {
	spanCount              int
	scheduledSinceSnapshot int        // messages added to spans since the last snapshot
	scratchSequences       []Sequence // reused by moveMessagesToWindow
}

// ScheduledSinceSnapshot returns how many messages were added to spans since the last AppendSnapshot. The size of the
// ledger understates their cost: a SCHEDULE is small, but replaying it takes time for each of its messages.
func (b *Book) ScheduledSinceSnapshot() int { return b.sharedSpanState.scheduledSinceSnapshot }

// delayedSpans holds one cursor's spans: ranges of delayed messages that are tracked without an entry for each.
type delayedSpans struct {
	openSet   *openSet
	bookState *bookSpanState

	spans          []*spanEntry               // disjoint, by sequence
	spansByDueTime container.Heap[*spanEntry] // omits spans that have an uncommitted FIRE item
	messageCount   uint64                     // messages in all spans
	// adoptSkippedCount counts the sequences that ADOPTs have skipped since the cursor's start; see Cursor.Absent.
	adoptSkippedCount uint64
	pendingFireCount  int // FIRE items that are not committed yet

	// The growing span is the one to which the cursor currently adds delayed messages. The exported methods call it the
	// open span. growingSpanFirst is its first sequence, or 0 if there is no such span. The span must get every delayed
	// message whose sequence is at most growingSpanMaxSeq and whose due time is at least growingSpanMinDueMs. That rule
	// lets a span identify its messages without listing them.
	growingSpanFirst, growingSpanMaxSeq Sequence
	growingSpanMinDueMs                 uint64
}

// spanEntry is a span with its position in delayedSpans.spansByDueTime.
type spanEntry struct {
	Span
	heapIndex int // 1-based; 0 while an uncommitted FIRE item keeps the span out of the heap
}

func (s *spanEntry) Before(o *spanEntry) bool {
	return cmp.Or(cmp.Compare(s.Next.DueMs(), o.Next.DueMs()), cmp.Compare(s.First, o.First)) < 0
}
func (s *spanEntry) Moved(index int) { s.heapIndex = index }

// spanIndexAtOrAfter returns the index of the first span that ends at or after seq, or len(t.spans).
func (t *delayedSpans) spanIndexAtOrAfter(seq Sequence) int {
	return sort.Search(len(t.spans), func(i int) bool { return t.spans[i].Last >= seq })
}

// spanAt returns the span whose range contains seq, or nil.
func (t *delayedSpans) spanAt(seq Sequence) *spanEntry {
	if i := t.spanIndexAtOrAfter(seq); i < len(t.spans) && t.spans[i].First <= seq {
		return t.spans[i]
	}
	return nil
}

// ensureSpans returns spans that belong to c alone.
func (b *Book) ensureSpans(c *Cursor) *delayedSpans {
	if c.delayedSpans == &b.noSpans {
		c.delayedSpans = &delayedSpans{openSet: &c.openSet, bookState: &b.sharedSpanState}
	}
	return c.delayedSpans
}

func (b *Book) dropSpans(c *Cursor) {
	b.sharedSpanState.spanCount -= len(c.delayedSpans.spans)
	c.delayedSpans = &b.noSpans
}

// HasSpans reports whether any message waits in a span.
func (c *Cursor) HasSpans() bool { return len(c.delayedSpans.spans) > 0 }

// Spans returns the number of spans.
func (c *Cursor) Spans() int { return len(c.delayedSpans.spans) }

// SpanAt returns the span whose range contains seq.
func (c *Cursor) SpanAt(seq Sequence) (Span, bool) {
	if s := c.delayedSpans.spanAt(seq); s != nil {
		return s.Span, true
	}
	return Span{}, false
}

// Scheduled reports whether the delayed message seq waits in one of the cursor's spans. dueMs is the due time in the
// message's record.
func (c *Cursor) Scheduled(seq Sequence, dueMs uint64) bool {
	s := c.delayedSpans.spanAt(seq)
	return s != nil && s.Holds(seq, dueMs)
}

// Holds reports whether the delayed message seq is open, or waits in one of the cursor's spans. dueMs is the due time
// in the message's record.
func (c *Cursor) Holds(seq Sequence, dueMs uint64) bool {
	return c.openSet.openEntry(seq) != nil || c.Scheduled(seq, dueMs)
}

// MayHold reports whether any message from first to last is open or may wait in a span.
func (c *Cursor) MayHold(first, last Sequence) bool {
	for pos, _ := c.openSet.find(first); pos != c.openSet.tail && c.openSet.entryAt(pos).seq <= last; pos++ {
		if c.openSet.entryAt(pos).state != done {
			return true
		}
	}
	i := c.delayedSpans.spanIndexAtOrAfter(first)
	return i < len(c.delayedSpans.spans) && c.delayedSpans.spans[i].Oldest <= last
}

// Needs returns the oldest unfinished message that retention must keep in the partition's segments. first is the
// partition's first stored sequence. Needs ignores deferred messages and messages in spans, because the delivery loop
// can move those to the timer store.
func (c *Cursor) Needs(first Sequence) Sequence {
	for pos, _ := c.openSet.find(first); pos != c.openSet.tail; pos++ {
		if e := c.openSet.entryAt(pos); e.state != done && e.state != deferred {
			return e.seq
		}
	}
	return c.openSet.nextFresh
}

// Resident counts the deferred messages, which are the delayed ones that have their own entries in memory. own is the
// count for this cursor, and all is the count for all cursors that share its Room.
func (c *Cursor) Resident() (own, all int) {
	return int(c.openSet.countByState[deferred]), c.book.openLimits.deferredQuota.openCount
}

// OpenSpan begins a new span at the cursor's next message. The span takes each delayed message whose sequence is at
// most until and whose due time is at least minDueMs. SpanTakes checks these conditions. Until the span is closed, the
// caller must pass every such message to Schedule. OpenSpan returns false if the cursor cannot have another span.
func (c *Cursor) OpenSpan(until Sequence, minDueMs uint64) bool {
	return c.book.ensureSpans(c).startGrowingSpan(until, minDueMs)
}

func (t *delayedSpans) startGrowingSpan(until Sequence, minDueMs uint64) bool {
	if t.openSet.opts.Ordered || len(t.spans) >= MaxSpans || t.bookState.spanCount >= MaxBookSpans {
		return false
	}
	t.growingSpanFirst, t.growingSpanMaxSeq, t.growingSpanMinDueMs = t.openSet.nextFresh, min(until, t.openSet.nextFresh+MaxSpanWidth-1), minDueMs
	return true
}

// CloseSpan stops adding messages to the span that OpenSpan began, if there is one.
func (c *Cursor) CloseSpan() { c.delayedSpans.growingSpanFirst = 0 }

// SpanTakes reports whether the cursor's next message belongs in the span that OpenSpan began. That message must be
// delayed, and dueMs is its due time.
func (c *Cursor) SpanTakes(dueMs uint64) bool { return c.delayedSpans.growingSpanAccepts(dueMs) }

func (t *delayedSpans) growingSpanAccepts(dueMs uint64) bool {
	return t.growingSpanFirst != 0 && t.openSet.nextFresh <= t.growingSpanMaxSeq && dueMs >= t.growingSpanMinDueMs
}

// Schedule adds the cursor's next messages to the span that OpenSpan began, and returns how many it added. It adds at
// most count messages, which must belong to one record. SpanTakes must be true for the first of them, and count must
// not exceed FreshRoom. Each message gets a placeholder DELIVER, whose delivery ids count up from delivery.
func (c *Cursor) Schedule(count int, delivery DeliveryID, storedMs, dueMs uint64) int {
	return c.delayedSpans.addFreshToGrowingSpan(c.ensureEventQueue(), count, delivery, storedMs, dueMs)
}

func (t *delayedSpans) addFreshToGrowingSpan(q *eventQueue, count int, delivery DeliveryID, storedMs, dueMs uint64) int {
	count = min(count, int(t.growingSpanMaxSeq-t.openSet.nextFresh+1))
	first := t.openSet.nextFresh
	t.openSet.openWithoutDelivering(q, addingToSpan, count, delivery)
	n := len(q.spanEvents)
	if n == 0 || q.spanEvents[n-1].kind != KindSchedule || q.spanEvents[n-1].Span.First != t.growingSpanFirst ||
		len(q.spanEvents[n-1].messageRanges) == MaxFired {
		s := Span{First: t.growingSpanFirst, Oldest: first, Next: LastTurn}
		q.spanEvents = append(q.spanEvents, spanEvent{kind: KindSchedule, TimerChange: TimerChange{Span: s}})
	}
	ev := &q.spanEvents[len(q.spanEvents)-1]
	ev.Span.Add(first, t.openSet.nextFresh-1, storedMs, dueMs)
	ev.messageRanges = appendOrExtendRange(ev.messageRanges, seqRange{first, uint32(count)})
	return count
}

// DueSpan returns element i of a min-heap that orders the cursor's spans by due time. Element 0 is due first, and
// either element 1 or element 2 is due second. A span is not in the heap between a call of Fire and its commit.
func (c *Cursor) DueSpan(i int) (Span, bool) {
	if i >= len(c.delayedSpans.spansByDueTime) {
		return Span{}, false
	}
	return c.delayedSpans.spansByDueTime[i].Span, true
}

// NewestSpan returns the span with the highest sequences. The cursor must have one.
func (c *Cursor) NewestSpan() Span { return c.delayedSpans.spans[len(c.delayedSpans.spans)-1].Span }

// BlockingSpan returns the span that holds the oldest unfinished message of an ordered group. The group delivers
// nothing until Fire has moved that message out of the span. The result is false if there is no such span.
func (c *Cursor) BlockingSpan() (Span, bool) {
	if !c.delayedSpans.holdsOldestOfOrderedGroup() {
		return Span{}, false
	}
	return c.delayedSpans.spans[0].Span, true
}

// holdsOldestOfOrderedGroup reports whether the group is ordered and its oldest unfinished message is in a span.
func (t *delayedSpans) holdsOldestOfOrderedGroup() bool {
	return len(t.spans) > 0 && t.openSet.opts.Ordered && t.spans[0].Oldest < t.openSet.oldestUnfinishedSeq()
}

// Growing reports whether messages may still be added to a span.
func (c *Cursor) Growing(s *Span) bool { return c.book.ensureSpans(c).isGrowing(s) }

func (t *delayedSpans) isGrowing(s *Span) bool {
	return t.growingSpanFirst == s.First || (t.openSet.countByState[addingToSpan] > 0 && t.spans[len(t.spans)-1].First == s.First)
}

// Seal stops adding messages to the span s, and reports whether its contents are now final. A false result means that
// an earlier Schedule is not committed yet. The cursor appears in Effects.Ready once it is.
func (c *Cursor) Seal(s *Span) bool {
	if c.delayedSpans.growingSpanFirst == s.First {
		c.CloseSpan()
	}
	return !c.Growing(s)
}

// FireRoom returns how many messages Fire may move from a span into the window now. It is 0 while an earlier FIRE is
// uncommitted. In an ordered group, it is 0 unless there is a BlockingSpan. In any other group, it is 0 while an open
// message is due for delivery or the window is full.
func (c *Cursor) FireRoom(now time.Duration) int {
	switch {
	case !c.Recorded() || c.delayedSpans.pendingFireCount > 0:
		return 0
	case c.delayedSpans.holdsOldestOfOrderedGroup():
		return MaxFired
	case c.openSet.opts.Ordered || c.openSet.openCount >= maxOpenPerCursor/4*3 || c.retries.nextDueMessage(now) != nil:
		return 0
	case !c.checkCapacityOrAddWaiter(leased):
		c.openLimitHit = true
		return 0
	}
	return min(MaxFired, c.openSet.maxOpenableAtOnce())
}

// Fire moves due messages out of a span so that they can be delivered, by queueing a FIRE item. Seal must have returned
// true for the span. was is the span as the caller read it; Fire returns false if the span has changed since. fired
// lists the messages in ascending order, and has at most MaxFired elements. oldest and next are the span's new Oldest
// and Next. If oldest is 0, the span ends, and any messages that it still counted are dropped.
func (c *Cursor) Fire(was *Span, fired []Sequence, oldest Sequence, next Turn) bool {
	if !c.Recorded() || !c.delayedSpans.tryMarkFirePending(was) {
		return false
	}
	q := c.ensureEventQueue()
	q.spanEvents = append(q.spanEvents, newFireEvent(was, fired, oldest, next))
	return true
}

// tryMarkFirePending records that a FIRE item is about to be queued for a span. was is the caller's copy of that span.
// The result is false if the span has changed since the copy was made, or already has an uncommitted FIRE item.
func (t *delayedSpans) tryMarkFirePending(was *Span) bool {
	s := t.spanAt(was.First)
	if s == nil || s.Span != *was || s.heapIndex == 0 {
		return false
	}
	t.spansByDueTime.Remove(s.heapIndex - 1)
	t.pendingFireCount++
	return true
}

func newFireEvent(s *Span, fired []Sequence, oldest Sequence, next Turn) spanEvent {
	ev := spanEvent{kind: KindFire, TimerChange: TimerChange{Span: *s}}
	ev.Span.Count = 0
	if oldest != 0 && int(s.Count) > len(fired) {
		ev.Span.Oldest, ev.Span.Next, ev.Span.Count = oldest, next, s.Count-uint32(len(fired))
	}
	for _, seq := range fired {
		ev.messageRanges = appendOrExtendRange(ev.messageRanges, seqRange{seq, 1})
	}
	return ev
}

// Skipping reports whether a Skip or an Adopt is waiting for its commit.
func (c *Cursor) Skipping() bool { return c.pendingSkipEnd != 0 }

// Adopt moves the cursor past messages that retention has removed, but keeps the delayed ones among them that are still
// stored. first is the partition's first stored sequence. kept lists the spans of those delayed messages, in order, and
// the cursor takes them over. The other skipped messages count toward none of its totals. Until the change is
// committed, only messages that are already open are delivered.
func (c *Cursor) Adopt(kept []Span, first Sequence) {
	if first <= c.openSet.nextFresh || c.pendingSkipEnd != 0 || !c.Recorded() || len(kept) == 0 {
		return
	}
	c.CloseSpan()
	c.pendingSkipEnd = first
	from, q := c.openSet.nextFresh, c.ensureEventQueue()
	for i, s := range kept {
		to := s.Last + 1
		if i == len(kept)-1 {
			to = first
		}
		q.spanEvents = append(q.spanEvents, spanEvent{kind: KindAdopt,
			TimerChange: TimerChange{s.From(from), from, to}})
		from = to
	}
}

// addToStats adds the spans to a cursor's statistics.
func (t *delayedSpans) addToStats(s *Stats) {
	s.Start += Sequence(t.adoptSkippedCount)
	s.Unsettled += t.messageCount
	s.Deferred += t.messageCount
}

func (t *delayedSpans) estimateNotDueCount(wallMs uint64) (n uint64) {
	for _, s := range t.spans {
		n += s.estimateNotDueCount(wallMs)
	}
	return n
}

// unionRanges returns the union of list and the ranges of the spans.
func (t *delayedSpans) unionRanges(list []Range) []Range {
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
