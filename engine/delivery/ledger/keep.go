package ledger

import "math"

// MaxKeptParts limits the spans of SeekKeeping, so that the whole reset fits into one record.
const MaxKeptParts = 2048

// SeekKeeping is like Seek, except that the delayed messages in the kept spans stay unfinished and are still delivered.
// The spans are ascending and disjoint. The reset is one record, so it is atomic across a crash.
//
// SeekKeeping needs no item kind of its own. It starts the cursor just before the first kept message, and then skips
// the messages that are not kept, with one ADOPT per span.
func (c *Cursor) SeekKeeping(floor Sequence, kept []Span) {
	w := recordWriter{buf: []byte{recordVersion1}, maxBufBytes: math.MaxInt}
	start := floor
	if len(kept) > 0 {
		start = kept[0].First - 1
		w.putKeptSpans(c.key, kept, floor+1)
	}
	c.Seek(start)
	c.eventQueue.encodedSeekKeepingItems, c.eventQueue.seekKeepingRecordVersion = w.buf[1:], w.buf[0]
}

// putKeptSpans writes an ADOPT item for each span, which gives that span to the cursor k. Each item also advances the
// cursor to the start of the following span. The last item advances it to the sequence next.
func (w *recordWriter) putKeptSpans(k Key, spans []Span, next Sequence) {
	events := make([]spanEvent, len(spans))
	for i := len(spans) - 1; i >= 0; i-- {
		events[i] = spanEvent{kind: KindAdopt, TimerChange: TimerChange{Span: spans[i], From: spans[i].First, To: next}}
		next = spans[i].First
	}
	w.putSpanEvents(k, &events)
}

// Untried reports whether the cursor has already reached the delayed message seq, and the message still waits for its
// first attempt. dueMs is the due time in the message's record.
func (c *Cursor) Untried(seq Sequence, dueMs uint64) bool {
	if e := c.openSet.openEntry(seq); e != nil {
		return e.failedAttempts == 0 && (e.state.awaitsDelivery() || e.state == addingToSpan)
	}
	return c.Scheduled(seq, dueMs)
}

// Expired reports whether Expire(first) has nothing left to drop. It ignores a span that ends at or after first, even
// if the span begins earlier.
func (c *Cursor) Expired(first Sequence) bool {
	return c.Recorded() && c.openSet.oldestUnfinishedSeq() >= first && (!c.HasSpans() || c.delayedSpans.spans[0].Last >= first)
}
