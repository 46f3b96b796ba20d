package txnrange

import (
	"cmp"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/wal"
)

// window has every range of a partition's pages that meets a span.
type window struct {
	span
	part *Partition
	// ranges is ordered by producer and sequence. Those of one producer do not overlap.
	ranges []pagedRange
}

func comparePaged(a, b pagedRange) int {
	return cmp.Or(cmp.Compare(a.producer, b.producer), cmp.Compare(a.first, b.first))
}

// newWindow overwrites ranges. They may overlap, because a row can be merged while it is being written to a page.
func newWindow(p *Partition, s span, ranges []pagedRange) *window {
	slices.SortFunc(ranges, comparePaged)
	kept := ranges[:0]
	for _, r := range ranges {
		if n := len(kept) - 1; n >= 0 && kept[n].producer == r.producer && kept[n].meets(r.span) {
			kept[n].span = kept[n].with(r.span)
		} else {
			kept = append(kept, r)
		}
	}
	return &window{s, p, slices.Clone(kept)}
}

func (w *window) aborted(producerID uint64, seq wal.Sequence) bool {
	wanted := pagedRange{producerID, span{seq, seq}}
	i := sort.Search(len(w.ranges), func(i int) bool { return comparePaged(w.ranges[i], wanted) > 0 })
	return i > 0 && w.ranges[i-1].producer == producerID && w.ranges[i-1].has(seq)
}

// windowSearch walks a partition's pages, oldest first, for a window around seq. It narrows the window's span to
// exclude every page that it does not read.
type windowSearch struct {
	part   *Partition
	seq    wal.Sequence
	limits *pageLimits

	span   span
	ranges []pagedRange
	reads  int
	// stack has what remains to be visited, the next last. The pages up to visited are done, and those up to listed
	// will be when it is empty.
	stack           []visit
	visited, listed wal.Sequence
}

// visit is a page to read or, once its children are on the stack, its own ranges.
type visit struct {
	pageRef
	ranges []pagedRange
}

// next returns the page to read next, or false if the window is complete.
func (s *windowSearch) next() (pageRef, bool) {
	for {
		if len(s.stack) == 0 { // pages may have been written meanwhile
			if newestAt(s.part.roots) <= s.listed {
				return pageRef{}, false
			}
			s.visited, s.listed = s.listed, newestAt(s.part.roots)
			s.push(s.part.roots)
		}
		v := s.stack[len(s.stack)-1]
		s.stack = s.stack[:len(s.stack)-1]
		switch {
		case v.at <= s.visited, v.first > s.span.last:
		case v.last < s.seq:
			s.span.first = max(s.span.first, v.last+1)
		case v.ranges == nil:
			return v.pageRef, true
		default:
			s.collect(v)
		}
	}
}

func (s *windowSearch) push(refs []pageRef) {
	for _, ref := range slices.Backward(refs) {
		s.stack = append(s.stack, visit{pageRef: ref})
	}
}

func (s *windowSearch) collect(v visit) {
	for _, r := range v.ranges {
		if r.meets(s.span) {
			s.ranges = append(s.ranges, r)
		}
	}
	if len(s.ranges) >= s.limits.windowRanges || s.reads >= s.limits.windowReads {
		s.span.last = min(s.span.last, v.last)
	}
}

// take follows next with the page that was read.
func (s *windowSearch) take(ref pageRef, pg page) {
	s.reads++
	s.stack = append(s.stack, visit{pageRef{span: hull(pg.ranges), at: ref.at}, pg.ranges})
	s.push(pg.children)
}

// doWithout follows next if the page cannot be read. It reports whether the window can end before that page's ranges.
func (s *windowSearch) doWithout(ref pageRef) bool {
	s.span.last = min(s.span.last, ref.first-1)
	return s.span.has(s.seq)
}
