package txnrange

import (
	"cmp"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/wal"
)

// pageWindow caches the aborted ranges from a partition's pages for one interval of sequences, its span. It has every
// such range that overlaps that interval.
type pageWindow struct {
	seqInterval
	partition *Partition
	// ranges is ordered by producer and sequence. The ranges of one producer do not overlap.
	ranges []pagedRange
}

func comparePagedRanges(a, b pagedRange) int {
	return cmp.Or(cmp.Compare(a.producerID, b.producerID), cmp.Compare(a.first, b.first))
}

// newWindow sorts and merges ranges in place, and returns a window with a copy of the result. The input ranges may
// overlap, because a row can be merged with a newer abort while it is being written to a page.
func newWindow(p *Partition, s seqInterval, ranges []pagedRange) *pageWindow {
	slices.SortFunc(ranges, comparePagedRanges)
	kept := ranges[:0]
	for _, r := range ranges {
		if n := len(kept) - 1; n >= 0 && kept[n].producerID == r.producerID && kept[n].overlaps(r.seqInterval) {
			kept[n].seqInterval = kept[n].extendedBy(r.seqInterval)
		} else {
			kept = append(kept, r)
		}
	}
	return &pageWindow{s, p, slices.Clone(kept)}
}

func (w *pageWindow) isAborted(producerID uint64, seq wal.Sequence) bool {
	wanted := pagedRange{producerID, seqInterval{seq, seq}}
	i := sort.Search(len(w.ranges), func(i int) bool { return comparePagedRanges(w.ranges[i], wanted) > 0 })
	return i > 0 && w.ranges[i-1].producerID == producerID && w.ranges[i-1].contains(seq)
}

// windowBuilder builds a pageWindow around seq by walking a partition's pages, oldest first. It narrows the window's
// interval of sequences to exclude the ranges of every page that it does not read.
type windowBuilder struct {
	partition *Partition
	seq       wal.Sequence
	limits    *pageLimits

	span          seqInterval
	ranges        []pagedRange
	readPageCount int
	// stack holds the pages still to visit. The pages stored at sequences up to visitedUpTo have been visited. Once the
	// stack is empty, so have the pages up to pushedUpTo.
	stack                   []pageVisit
	visitedUpTo, pushedUpTo wal.Sequence
}

// pageVisit is an entry of a windowBuilder's stack. If ranges is nil, it is a page that has not been read. Otherwise it
// holds the ranges of a page that has been read, which are collected after those of the page's children.
type pageVisit struct {
	pageRef
	ranges []pagedRange
}

// nextPage returns the page to read next, or false if the window is complete.
func (s *windowBuilder) nextPage() (pageRef, bool) {
	for {
		if len(s.stack) == 0 { // pages may have been written meanwhile
			if lastPageSequence(s.partition.rootPages) <= s.pushedUpTo {
				return pageRef{}, false
			}
			s.visitedUpTo, s.pushedUpTo = s.pushedUpTo, lastPageSequence(s.partition.rootPages)
			s.pushPages(s.partition.rootPages)
		}
		v := s.stack[len(s.stack)-1]
		s.stack = s.stack[:len(s.stack)-1]
		switch {
		case v.storedAtSeq <= s.visitedUpTo, v.first > s.span.last:
		case v.last < s.seq:
			s.span.first = max(s.span.first, v.last+1)
		case v.ranges == nil:
			return v.pageRef, true
		default:
			s.collectRanges(v)
		}
	}
}

func (s *windowBuilder) pushPages(refs []pageRef) {
	for _, ref := range slices.Backward(refs) {
		s.stack = append(s.stack, pageVisit{pageRef: ref})
	}
}

func (s *windowBuilder) collectRanges(v pageVisit) {
	for _, r := range v.ranges {
		if r.overlaps(s.span) {
			s.ranges = append(s.ranges, r)
		}
	}
	if len(s.ranges) >= s.limits.targetWindowRanges || s.readPageCount >= s.limits.targetWindowReads {
		s.span.last = min(s.span.last, v.last)
	}
}

// addPage continues the search with the page that nextPage asked for.
func (s *windowBuilder) addPage(ref pageRef, pg page) {
	s.readPageCount++
	s.stack = append(s.stack, pageVisit{
		pageRef{seqInterval: enclosingSpan(pg.ranges), storedAtSeq: ref.storedAtSeq}, pg.ranges,
	})
	s.pushPages(pg.children)
}

// excludePage shortens the window so that it ends before the ranges of an unreadable page. It reports whether the
// window still contains s.seq.
func (s *windowBuilder) excludePage(ref pageRef) bool {
	s.span.last = min(s.span.last, ref.first-1)
	return s.span.contains(s.seq)
}
