package wal

import (
	"slices"
	"sort"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A read with AllowFile is answered without touching the records if they are in a sealed segment, this process has written or verified
// them, and they are in the page cache. The receiver must still check their checksums: the kernel may have reloaded them from the disk.
// Without reading, the store knows record boundaries only at index entries and at the ends of spans, so ranges begin and end at those.

const (
	// minFileRange is the smallest range that is worth a descriptor and a system call of its own.
	minFileRange = format.IndexBlock
	// maxVerifiedSpans bounds the spans remembered for one open segment.
	maxVerifiedSpans = 256
)

// FileRange is a run of whole verified records in a file, with no padding between them.
type FileRange struct {
	// FD stays valid until Release, even if the segment is removed or the store closed. Use it only with explicit offsets.
	FD             int
	Offset, Length int64
	First, Last    Sequence

	lent *atomic.Int32
}

// Release closes FD. Call it once, from any goroutine.
func (f *FileRange) Release() {
	if f.lent == nil {
		panic("wal: file range released twice")
	}
	_ = unix.Close(f.FD) // nothing was written through it
	f.lent.Add(-1)
	f.FD, f.lent = -1, nil
}

// span locates the records [first, next) in the bytes [off, end) of a segment.
type span struct {
	off, end    int64
	first, next Sequence
}

// verifiedSpans are sorted, and neither overlap nor touch.
type verifiedSpans []span

// add merges s into the list. Short isolated spans are not kept.
func (v *verifiedSpans) add(s span) {
	list := *v
	i := sort.Search(len(list), func(i int) bool { return list[i].end >= s.off })
	j := i
	for ; j < len(list) && list[j].off <= s.end; j++ {
		o := list[j]
		s = span{min(s.off, o.off), max(s.end, o.end), min(s.first, o.first), max(s.next, o.next)}
	}
	if j > i || s.end-s.off >= minFileRange && len(list) < maxVerifiedSpans {
		*v = slices.Replace(list, i, j, s)
	}
}

// from returns at most maxBytes of the span that holds seq, beginning at the first known boundary at or after seq.
func (v verifiedSpans) from(seq Sequence, maxBytes int64, x *format.SegIndex) (s span, ok bool) {
	i := sort.Search(len(v), func(i int) bool { return v[i].next > seq })
	if i == len(v) || v[i].first > seq {
		return s, false
	}
	entries := x.Entries
	if s = v[i]; s.first < seq {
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
	return s, s.end-s.off >= minFileRange
}

// extend appends next to the span that a reader or the writer is collecting. After padding it first hands that span to seg.
func (s *span) extend(seg *segment, next span) {
	if s.end != next.off {
		seg.keepVerified(*s)
		*s = next
	}
	s.end, s.next = next.end, next.next
}

// keepVerified remembers a span for as long as the file stays open, which bounds the memory of all spans.
func (seg *segment) keepVerified(s span) {
	if seg.fd >= 0 {
		seg.verified.add(s)
	}
}

// tryFile reports whether it has taken over the read. It then answers with a FileRange, or resumes the read as an ordinary one.
func (t *readTask) tryFile(x *format.SegIndex) bool {
	s, seg, req := t.s, t.seg, t.req
	if !req.AllowFile || t.triedFile || req.ByTime || req.Salvage || !seg.followed() || seg == t.st.readSeg || !s.mayLendFile() {
		return false
	}
	r, ok := seg.verified.from(t.from, int64(t.max), x)
	if !ok {
		return false
	}
	t.triedFile = true
	s.files.use(seg)
	start := r.off &^ (ring.BlockSize - 1)
	s.do(ring.Op{Kind: ring.Cached, FD: seg.fd, Off: start, Size: r.end - start}, func(op *ring.Op) {
		defer s.files.release(seg)
		switch {
		case op.Err != nil || op.Size < r.end-start || t.st.bad != nil || !s.mayLendFile():
		case r.first > t.from:
			t.stop = r.first // a short chunk brings a sequential reader to the boundary
		default:
			if fd, err := unix.FcntlInt(uintptr(seg.fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
				s.reads.lent.Add(1)
				req.File = &FileRange{FD: fd, Offset: r.off, Length: r.end - r.off, First: r.first, Last: r.next - 1, lent: &s.reads.lent}
				t.finish(nil)
				return
			}
		}
		t.locate(seg)
	})
	return true
}

func (s *Store) mayLendFile() bool { return int(s.reads.lent.Load()) < s.o.MaxFileRanges }
