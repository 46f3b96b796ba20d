package ledger

import "math"

// MaxKeptParts limits the spans or ranges of a Kept, so that the whole reset fits into one record.
const MaxKeptParts = 2048

// Kept lists the delayed messages that must still be delivered although a reset moves the cursor past them; see
// SeekKeeping. It uses Spans if the feature level allows them. Otherwise it uses Ranges, which may cover at most
// MaxDeferred messages in total. Both lists are ascending and disjoint.
type Kept struct {
	Spans  []Span
	Ranges []Range
}

// SeekKeeping is like Seek, except that the delayed messages listed in kept stay unfinished and are still delivered.
// The reset is one record, so it is atomic across a crash.
//
// SeekKeeping needs no item kind of its own. It starts the cursor just before the first kept message, and then skips
// the messages that are not kept. If kept has spans, it writes one ADOPT per span. If kept has ranges, it writes a
// placeholder DELIVER for each range and a DROP for each gap, and the messages in the gaps count as dropped.
func (c *Cursor) SeekKeeping(floor Sequence, kept Kept) {
	w := recordWriter{buf: []byte{recordVersion1}, maxBufBytes: math.MaxInt}
	start := floor
	switch {
	case len(kept.Spans) > 0:
		start = kept.Spans[0].First - 1
		w.putKeptSpans(c.key, kept.Spans, floor+1)
	case len(kept.Ranges) > 0:
		start = kept.Ranges[0].First - 1
		w.putKeptRanges(c.key, kept.Ranges, floor+1)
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

// putKeptRanges writes a DELIVER item for each range, so that its messages stay unfinished. It writes a DROP item for
// the gap after each range. The last gap ends just before the sequence next.
func (w *recordWriter) putKeptRanges(k Key, ranges []Range, next Sequence) {
	for i, r := range ranges {
		w.putDelivers(k, []deliveredRange{{seqRange: seqRange{r.First, uint32(r.Last - r.First + 1)}}}, 0)
		end := next
		if i+1 < len(ranges) {
			end = ranges[i+1].First
		}
		var gap []seqRange
		for from := r.Last + 1; from < end; from = gap[len(gap)-1].last() + 1 {
			gap = append(gap, seqRange{from, uint32(min(end-from, math.MaxUint32))})
		}
		w.putRangesItem(KindDrop, k, &gap)
	}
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
