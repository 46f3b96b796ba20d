package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// The items of spans, in records of version 4:
//
//	span         first u64 | last u64 | oldest u64 | next u64 | last_due_ms u64 | stored_ms u64 | count u32 | adopted u8
//	SCHEDULE 14  span, n u32, n x (first u64, count u32)    span describes these messages; it extends the newest span
//	                                                        if first is the same
//	FIRE     15  span, n u32, n x (first u64, count u32)    span is what remains; count 0 ends it. n may be 0
//	ADOPT    16  span, from u64, to u64                     the first fresh sequence, which was from, becomes to
const (
	KindSchedule Kind = 14 + iota
	KindFire
	KindAdopt
)

// SpanBytes is the size of an encoded span.
const SpanBytes = 6*8 + 4 + 1

// TimerChange is the body of an item that changes a span: a SCHEDULE, FIRE or ADOPT. It does not include the item's
// list of messages, which Item.Run reads.
type TimerChange struct {
	Span     Span
	From, To Sequence // for an ADOPT, the value of Cursor.Next before and after the item
}

// spanEvent is a queued SCHEDULE, FIRE or ADOPT.
type spanEvent struct {
	kind Kind
	TimerChange
	messageRanges []seqRange
}

// needsPromptCommit reports whether the item should be proposed at once, instead of waiting to share a record.
func (ev spanEvent) needsPromptCommit() bool {
	return ev.kind != KindSchedule || ev.Span.Count >= MaxFired
}

// Append appends the encoded span.
func (s *Span) Append(dst []byte) []byte {
	for _, v := range [...]uint64{uint64(s.First), uint64(s.Last), uint64(s.Oldest), uint64(s.Next), s.LastDueMs, s.StoredMs} {
		dst = binary.BigEndian.AppendUint64(dst, v)
	}
	dst = binary.BigEndian.AppendUint32(dst, s.Count)
	if s.Adopted {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Decode reads a span from the start of b and reports whether there is a valid one.
func (s *Span) Decode(b []byte) bool {
	if len(b) < SpanBytes {
		return false
	}
	u64 := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	*s = Span{
		First: Sequence(u64(0)), Last: Sequence(u64(1)), Oldest: Sequence(u64(2)), Next: Turn(u64(3)),
		LastDueMs: u64(4), StoredMs: u64(5),
		Count: binary.BigEndian.Uint32(b[48:]), Adopted: b[52] == 1,
	}
	return b[52] <= 1 && s.valid()
}

// putSpanEvents moves as many events as fit from list into the record, and reports whether list is now empty. It never
// splits an event between records.
func (w *recordWriter) putSpanEvents(k Key, list *[]spanEvent) bool {
	written := 0
	for i := range *list {
		ev := &(*list)[i]
		if w.elementsThatFit(maxItemHeaderBytes+SpanBytes+16+len(ev.messageRanges)*encodedSeqRangeBytes, 0) == 0 {
			break
		}
		written++
		w.putHeader(ev.kind, k)
		w.buf[w.recordOffset] = max(w.buf[w.recordOffset], recordVersion4)
		w.buf = ev.Span.Append(w.buf)
		if ev.kind == KindAdopt {
			w.putUint64(uint64(ev.From))
			w.putUint64(uint64(ev.To))
			continue
		}
		w.putUint32(uint32(len(ev.messageRanges)))
		for _, r := range ev.messageRanges {
			w.putUint64(uint64(r.first))
			w.putUint32(r.count)
		}
	}
	if *list = (*list)[written:]; len(*list) == 0 {
		*list = nil
	}
	return *list == nil
}

// readSpanItem reads the body of a SCHEDULE, FIRE or ADOPT.
func (d *Decoder) readSpanItem(it *Item, b []byte) bool {
	ch := &it.Timers
	if d.version < recordVersion4 {
		return d.setItemError(it, "is of a newer format version than its record")
	}
	if len(b) < SpanBytes+4 || (it.Kind == KindAdopt && len(b) < SpanBytes+16) {
		return d.setItemError(it, "ends early")
	}
	if !ch.Span.Decode(b) {
		return d.setItemError(it, "span out of range")
	}
	b = b[SpanBytes:]
	switch {
	case it.Kind == KindAdopt:
		ch.From, ch.To, d.unread = Sequence(binary.BigEndian.Uint64(b)), Sequence(binary.BigEndian.Uint64(b[8:])), b[16:]
		return (ch.From <= ch.Span.First && ch.Span.Last < ch.To && ch.To <= maxSequence) ||
			d.setItemError(it, "span outside its range")
	case it.Kind == KindFire && binary.BigEndian.Uint32(b) == 0:
		d.unread = b[4:]
		return true
	case !d.readElements(it, b, encodedSeqRangeBytes):
		return false
	}
	first, _ := it.Run(0)
	last, count := it.Run(it.Len - 1)
	return (ch.Span.First <= first && last+Sequence(count)-1 <= ch.Span.Last) ||
		d.setItemError(it, "messages outside its span")
}

// messageCount returns the total number of messages in the ranges that the item lists.
func (it *Item) messageCount() (n uint64) {
	for i := range it.Len {
		_, count := it.Run(i)
		n += uint64(count)
	}
	return n
}

const cursorSpansHeaderBytes = 3*2 + 8 + 8 + 4

// appendSpans writes a snapshot's section of spans. It writes the following, in key order, for each cursor that has
// spans or for which Cursor.Absent is not 0:
//
//	group u16 | topic u16 | partition u16 | member u64 | absent u64 | spans u32, then the spans by sequence
func (b *Book) appendSpans(dst []byte) []byte {
	b.sharedSpanState.scheduledSinceSnapshot = 0
	for _, c := range b.Cursors() {
		t := c.delayedSpans
		if len(t.spans) == 0 && t.adoptSkippedCount == 0 {
			continue
		}
		dst = appendCursorKey(dst, c.key)
		dst = binary.BigEndian.AppendUint64(dst, t.adoptSkippedCount)
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(t.spans)))
		for _, s := range t.spans {
			dst = s.Append(dst)
		}
	}
	return dst
}

func (b *Book) loadSpans(data []byte) error {
	for previous := (*Cursor)(nil); len(data) > 0; {
		if len(data) < cursorSpansHeaderBytes {
			return errors.New("a cursor's header is truncated")
		}
		be := binary.BigEndian
		k := decodeCursorKey(data)
		c, absent, spans := b.Cursor(k), be.Uint64(data[14:]), be.Uint32(data[22:])
		if c == nil || (previous != nil && previous.key.Compare(k) >= 0) || (absent == 0 && spans == 0) ||
			absent >= uint64(c.openSet.nextFresh) {
			return fmt.Errorf("the spans of %s are unknown, out of order or out of range", k)
		}
		previous, data = c, data[cursorSpansHeaderBytes:]
		b.ensureSpans(c).adoptSkippedCount = absent
		for i := range spans {
			var s Span
			if !s.Decode(data) || s.Last >= c.openSet.nextFresh || c.delayedSpans.appendSpan(&s) != nil {
				return fmt.Errorf("span %d of %s is truncated or out of range", i+1, k)
			}
			data = data[SpanBytes:]
		}
	}
	return nil
}
