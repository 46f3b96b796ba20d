package txnrange

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// pageReader loads and caches the windows of a journal's partitions, in every role of the node. It reads one page at a
// time.
type pageReader struct {
	ledger     Ledger
	partitions Partitions
	limits     pageLimits

	// loads has an entry for each reader that waits. The first one is running.
	loads container.Deque[load]
	// cache has the windows, oldest first, and cached counts their ranges.
	cache  container.Deque[*window]
	cached int
}

type load struct {
	part *Partition
	seq  wal.Sequence
	then func(error)
}

func (x *pageReader) load(l load) {
	if x.loads.Push(l); x.loads.Len() == 1 {
		x.ledger.Do(x.begin)
	}
}

func (x *pageReader) begin() {
	if l := x.loads.Front(); l.part.Loaded(l.seq) {
		x.finish(nil)
	} else {
		x.advance(&windowSearch{part: l.part, seq: l.seq, limits: &x.limits, span: span{1, unbounded}})
	}
}

func (x *pageReader) advance(s *windowSearch) {
	ref, more := s.next()
	if !more {
		x.keep(newWindow(s.part, s.span, s.ranges))
		x.finish(nil)
		return
	}
	x.partitions.ReadControl(s.part.ID, ref.at, func(value []byte, err error) {
		pg, ok := decodePage(value, ref)
		switch {
		case err == nil && ok:
			s.take(ref, pg)
		case s.doWithout(ref):
		case err == nil:
			x.finish(fmt.Errorf("record %d, which says what was aborted from sequence %d to %d, is missing: "+
				"restore the partition's files, or purge those messages: %w", ref.at, ref.first, ref.last, wal.ErrCorrupt))
			return
		default:
			x.finish(err)
			return
		}
		x.advance(s)
	})
}

func (x *pageReader) finish(err error) {
	l := x.loads.Pop()
	if x.loads.Len() > 0 {
		x.ledger.Do(x.begin)
	}
	l.then(err)
}

// keep caches w in place of the oldest windows.
func (x *pageReader) keep(w *window) {
	x.cached += len(w.ranges)
	for x.cache.Len() >= x.limits.cacheWindows || x.cache.Len() > 0 && x.cached > x.limits.cacheRanges {
		old := x.cache.Pop()
		x.cached -= len(old.ranges)
		old.part.windows = slices.DeleteFunc(old.part.windows, func(o *window) bool { return o == old })
	}
	x.cache.Push(w)
	w.part.windows = append(w.part.windows, w)
}

// pages is the part of a partition's aborted ranges that is on disk.
type pages struct {
	roots []pageRef
	// windows is emptied when the roots change. The one that was used last comes first.
	windows []*window
}

// AnyControl reports whether a page, or a range in one, may lie from first to last.
func (p *pages) AnyControl(first, last wal.Sequence) bool {
	return slices.ContainsFunc(p.roots, func(r pageRef) bool { return r.first <= last && first <= r.at })
}

// Loaded reports whether all that the pages say of seq is in memory.
func (p *pages) Loaded(seq wal.Sequence) bool {
	return seq > newestAt(p.roots) || p.windowOf(seq) != nil ||
		!slices.ContainsFunc(p.roots, func(r pageRef) bool { return r.has(seq) })
}

func (p *pages) windowOf(seq wal.Sequence) *window {
	if seq > newestAt(p.roots) {
		return nil
	}
	for i, w := range p.windows {
		if w.has(seq) {
			p.windows[0], p.windows[i] = w, p.windows[0]
			return w
		}
	}
	return nil
}
