package txnrange

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// pageReader reads aborted ranges from the pages of a journal's partitions, and caches them as pageWindows. Leaders and
// followers both have one. It reads one page at a time.
type pageReader struct {
	ledger          Ledger
	partitionAccess PartitionAccess
	limits          pageLimits

	// loadRequests has an entry for each reader that waits for a window. Only the first entry is being loaded.
	loadRequests container.Deque[loadRequest]
	// cache holds the windows, oldest first, and cachedRangeCount counts their ranges.
	cache            container.Deque[*pageWindow]
	cachedRangeCount int
}

type loadRequest struct {
	partition *Partition
	seq       wal.Sequence
	onLoaded  func(error)
}

func (x *pageReader) enqueue(l loadRequest) {
	x.loadRequests.Push(l)
	if x.loadRequests.Len() == 1 {
		x.ledger.Do(x.startLoad)
	}
}

func (x *pageReader) startLoad() {
	if l := x.loadRequests.Front(); l.partition.AbortsLoaded(l.seq) {
		x.finishLoad(nil)
	} else {
		x.readNextPage(&windowBuilder{
			partition: l.partition, seq: l.seq, limits: &x.limits, span: seqInterval{1, unboundedSequence},
		})
	}
}

func (x *pageReader) readNextPage(s *windowBuilder) {
	ref, more := s.nextPage()
	if !more {
		x.cacheWindow(newWindow(s.partition, s.span, s.ranges))
		x.finishLoad(nil)
		return
	}
	x.partitionAccess.ReadControlRecord(s.partition.ID, ref.storedAtSeq, func(value []byte, err error) {
		pg, ok := decodePage(value, ref)
		switch {
		case err == nil && ok:
			s.addPage(ref, pg)
		case s.excludePage(ref):
		case err == nil:
			x.finishLoad(fmt.Errorf("record %d, which says what was aborted from sequence %d to %d, is missing: "+
				"restore the partition's files, or purge those messages: %w",
				ref.storedAtSeq, ref.first, ref.last, wal.ErrCorrupt))
			return
		default:
			x.finishLoad(err)
			return
		}
		x.readNextPage(s)
	})
}

func (x *pageReader) finishLoad(err error) {
	l := x.loadRequests.Pop()
	if x.loadRequests.Len() > 0 {
		x.ledger.Do(x.startLoad)
	}
	l.onLoaded(err)
}

// cacheWindow adds w to the cache, and evicts the oldest windows if the cache is full.
func (x *pageReader) cacheWindow(w *pageWindow) {
	x.cachedRangeCount += len(w.ranges)
	for x.cache.Len() >= x.limits.maxCachedWindows ||
		(x.cache.Len() > 0 && x.cachedRangeCount > x.limits.maxCachedRanges) {
		old := x.cache.Pop()
		x.cachedRangeCount -= len(old.ranges)
		old.partition.windows = slices.DeleteFunc(old.partition.windows, func(o *pageWindow) bool { return o == old })
	}
	x.cache.Push(w)
	w.partition.windows = append(w.partition.windows, w)
}

// partitionPages is the part of a partition's aborted ranges that is on disk.
type partitionPages struct {
	rootPages []pageRef
	// windows has the partition's cached windows, the most recently used one first. It is emptied when rootPages
	// changes.
	windows []*pageWindow
}

// AnyControl reports whether the sequences from first to last may include a page's control record, or an aborted range
// that a page lists.
func (p *partitionPages) AnyControl(first, last wal.Sequence) bool {
	return slices.ContainsFunc(p.rootPages, func(r pageRef) bool { return r.first <= last && first <= r.storedAtSeq })
}

// AbortsLoaded reports whether seq can be checked against the aborted ranges without reading a page.
func (p *partitionPages) AbortsLoaded(seq wal.Sequence) bool {
	return seq > lastPageSequence(p.rootPages) || p.windowOf(seq) != nil ||
		!slices.ContainsFunc(p.rootPages, func(r pageRef) bool { return r.contains(seq) })
}

func (p *partitionPages) windowOf(seq wal.Sequence) *pageWindow {
	if seq > lastPageSequence(p.rootPages) {
		return nil
	}
	for i, w := range p.windows {
		if w.contains(seq) {
			p.windows[0], p.windows[i] = w, p.windows[0]
			return w
		}
	}
	return nil
}
