package wal

import (
	"slices"
	"sort"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A read with AllowFile returns a FileRange without reading the records if they are in a sealed segment, this process
// has written or verified them, and they are in the page cache. The receiver must still check their checksums: the
// kernel may have reloaded them from the disk. Without reading, the store knows record boundaries only at index entries
// and at the ends of spans, so ranges begin and end at those. With ReadRequest.Heads it reads the start of each record,
// and a range may begin and end at any of them. Such a range may also lie in the newest segment, which is only appended
// to.

const (
	// maxVerifiedSpans bounds the spans remembered for one open segment. Beyond maxShortSpans, only long ones are
	// added.
	maxVerifiedSpans = 256
	maxShortSpans    = 16
)

// FileRange is a run of whole verified records in a file, with no padding between them.
type FileRange struct {
	// FD stays valid until Release, even if the segment is removed or the store closed. Use it only with explicit
	// offsets.
	FD             int
	Offset, Length int64
	First, Last    Sequence

	// heads is a pointer so that FileRange stays comparable.
	heads *[]RecordHead
	file  *sharedFD
	// extraRefs counts the references beyond the first.
	extraRefs atomic.Int32
}

// Heads describes each record, if ReadRequest.Heads asked for that.
func (f *FileRange) Heads() []RecordHead {
	if f.heads == nil {
		return nil
	}
	return *f.heads
}

// Retain adds a reference; the caller holds one already.
func (f *FileRange) Retain() { f.extraRefs.Add(1) }

// Release drops a reference, from any goroutine. After the last one FD must not be used.
func (f *FileRange) Release() {
	switch n := f.extraRefs.Add(-1); {
	case n == -1:
		f.FD = -1
		f.file.release()
	case n < -1:
		panic("wal: file range released twice")
	}
}

// recordSpan locates the records [first, next) in the bytes [off, end) of a segment.
type recordSpan struct {
	off, end    int64
	first, next Sequence
}

// verifiedSpans are sorted, and neither overlap nor touch.
type verifiedSpans []recordSpan

// add merges s into the list, unless the list is full.
func (v *verifiedSpans) add(s recordSpan) {
	list := *v
	i := sort.Search(len(list), func(i int) bool { return list[i].end >= s.off })
	j := i
	for ; j < len(list) && list[j].off <= s.end; j++ {
		o := list[j]
		s = recordSpan{min(s.off, o.off), max(s.end, o.end), min(s.first, o.first), max(s.next, o.next)}
	}
	long := s.end-s.off >= format.IndexBlock
	if j > i || (s.end > s.off && len(list) < maxShortSpans) || (long && len(list) < maxVerifiedSpans) {
		*v = slices.Replace(list, i, j, s)
	}
}

// find returns the span that holds seq.
func (v verifiedSpans) find(seq Sequence) (s recordSpan, ok bool) {
	i := sort.Search(len(v), func(i int) bool { return v[i].next > seq })
	if i == len(v) || v[i].first > seq {
		return s, false
	}
	return v[i], true
}

// spanFrom returns at most maxBytes of the span that holds seq, beginning at the first known boundary at or after seq.
func (v verifiedSpans) spanFrom(seq Sequence, maxBytes int64, x *format.SegIndex) (s recordSpan, ok bool) {
	if s, ok = v.find(seq); !ok {
		return s, false
	}
	entries := x.Entries
	if s.first < seq {
		k := sort.Search(len(entries), func(k int) bool { return entries[k].Sequence >= seq })
		if k == len(entries) {
			return s, false
		}
		s.off, s.first = int64(entries[k].Offset), entries[k].Sequence
	}
	if limit := s.off + maxBytes; s.end > limit {
		k := sort.Search(len(entries), func(k int) bool { return int64(entries[k].Offset) > limit })
		if k == 0 {
			return s, false
		}
		s.end, s.next = int64(entries[k-1].Offset), entries[k-1].Sequence
	}
	return s, s.end > s.off
}

// extend appends next to the span that a reader or the writer is collecting. After padding it first hands that span to
// seg.
func (s *recordSpan) extend(seg *segment, next recordSpan) {
	if s.end != next.off {
		seg.keepVerified(*s)
		*s = next
	}
	s.end, s.next = next.end, next.next
}

// keepVerified remembers a span for as long as the file stays open, which bounds the memory of all spans.
func (seg *segment) keepVerified(s recordSpan) {
	if seg.fd >= 0 {
		seg.verifiedSpans.add(s)
	}
}

// tryFileRange reports whether it has taken over the read. It then returns a FileRange, or resumes the read as an
// ordinary one.
func (t *readTask) tryFileRange(x *format.SegIndex) bool {
	s, seg, req := t.s, t.seg, t.req
	sealed := seg.hasSuccessor() && seg != t.st.readableSeg
	if !req.AllowFile || t.triedFileRange || req.ByTime || req.Salvage || (!sealed && !req.Heads) || s.o.MaxFileRanges == 0 {
		return false
	}
	var part, whole recordSpan
	var ok bool
	maxBytes := int64(max(t.maxBytes, min(req.DiskBytes, MaxRangeBytes)))
	if req.Heads {
		part, whole, ok = seg.verifiedSpans.searchSpanFor(t.from, maxBytes, x)
		ok = ok && t.from == req.From && (!req.Verifiable || t.mayBeVerifiable(part, x))
	} else {
		part, ok = seg.verifiedSpans.spanFrom(t.from, int64(t.maxBytes), x)
		ok = ok && part.end-part.off >= s.o.Lender.MinRange()
	}
	if !ok {
		return false
	}
	t.triedFileRange = true
	s.files.addUser(seg)
	start := part.off &^ (ring.BlockSize - 1)
	s.submit(ring.Op{Kind: ring.Cached, FD: seg.fd, Off: start, Size: part.end - start}, func(op *ring.Op) {
		defer s.files.release(seg)
		switch {
		case op.Err != nil || op.Size < part.end-start || t.st.quarantineErr != nil:
		case req.Heads:
			r := headReader{lender: s.o.Lender, fd: seg.fd, cachedPart: part, verifiedSpan: whole}
			heads := r.read(t.from, maxBytes)
			if req.Verifiable {
				heads = t.verifiableHeads(heads)
			}
			if len(heads) > 0 {
				first, last := &heads[0], &heads[len(heads)-1]
				t.returnFileRange(recordSpan{first.Offset, last.Offset + int64(last.Size), first.Sequence, last.Last() + 1}, heads)
			}
		case part.first > t.from:
			t.stopBefore = part.first // a short chunk brings a sequential reader to the boundary
		default:
			t.returnFileRange(part, nil)
		}
		if req.File != nil {
			t.finish(nil)
		} else {
			t.locateStartOffset(seg)
		}
	})
	return true
}

// returnFileRange makes r the result of the read, if there is a descriptor for it.
func (t *readTask) returnFileRange(r recordSpan, heads []RecordHead) {
	if file := t.s.reads.sharedFDs.acquire(t.seg, t.s.o.Lender, t.s.o.MaxFileRanges); file != nil {
		t.req.File = &FileRange{
			FD: file.fd, Offset: r.off, Length: r.end - r.off, First: r.first, Last: r.next - 1,
			heads: &heads, file: file,
		}
	}
}
