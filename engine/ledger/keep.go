package ledger

import "math"

// MaxKeptParts bounds the spans or ranges of a Kept, so that the whole move fits one record.
const MaxKeptParts = 2048

// Kept lists the delayed messages before a cursor's new position that the group is still to get. It has either spans or,
// where the feature level has none, ranges of at most MaxDeferred messages in all. Both ascend and are disjoint.
type Kept struct {
	Spans  []Span
	Ranges []Range
}

// SeekKeeping is Seek, except that the kept messages stay unfinished. The move is one record, so a crash leaves all of it or none.
//
// It needs no item of its own: the cursor starts before the first kept message and passes over the others. With spans that is
// a row of ADOPTs. With ranges it is a DELIVER to nobody for each range and a DROP for each gap, which counts as dropped.
func (c *Cursor) SeekKeeping(floor Sequence, kept Kept) {
	w := writer{buf: []byte{recordVersion1}, limit: math.MaxInt}
	start := floor
	switch {
	case len(kept.Spans) > 0:
		start = kept.Spans[0].First - 1
		w.keepSpans(c.key, kept.Spans, floor+1)
	case len(kept.Ranges) > 0:
		start = kept.Ranges[0].First - 1
		w.keepRanges(c.key, kept.Ranges, floor+1)
	}
	c.Seek(start)
	c.queue.kept, c.queue.keptVersion = w.buf[1:], w.buf[0]
}

func (w *writer) keepSpans(k Key, spans []Span, next Sequence) {
	events := make([]timerEvent, len(spans))
	for i := len(spans) - 1; i >= 0; i-- {
		events[i] = timerEvent{kind: KindAdopt, TimerChange: TimerChange{Span: spans[i], From: spans[i].First, To: next}}
		next = spans[i].First
	}
	w.timers(k, &events)
}

func (w *writer) keepRanges(k Key, ranges []Range, next Sequence) {
	for i, r := range ranges {
		w.delivers(k, &[]deliverRun{{run: run{r.First, uint32(r.Last - r.First + 1)}}}, 1, 0)
		end := next
		if i+1 < len(ranges) {
			end = ranges[i+1].First
		}
		var gap []run
		for from := r.Last + 1; from < end; from = gap[len(gap)-1].last() + 1 {
			gap = append(gap, run{from, uint32(min(end-from, math.MaxUint32))})
		}
		w.runs(KindDrop, k, &gap)
	}
}

// Untried reports whether the group has passed a delayed message, and that waits for its first attempt.
func (c *Cursor) Untried(seq Sequence, dueMs uint64) bool {
	if e := c.win.get(seq); e != nil {
		return e.failures == 0 && (e.state.idle() || e.state == scheduling)
	}
	return c.Scheduled(seq, dueMs)
}

// Expired reports whether Expire(first) has nothing left to do. A span that reaches beyond first does not count.
func (c *Cursor) Expired(first Sequence) bool {
	return c.Recorded() && c.win.oldest() >= first && (!c.HasSpans() || c.timers.spans[0].Last >= first)
}
