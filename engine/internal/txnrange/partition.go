package txnrange

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal"
)

// Partition is the committed rows of one partition. It implements logread.Transactions.
type Partition struct {
	ID kafkatxn.Partition
	// Floor is where reads must begin, because the aborted ranges before it are forgotten; 0 if none is.
	Floor wal.Sequence

	// All lists are ordered by first. The ranges of one producer do not overlap.
	open         []*row
	aborted      map[uint64][]*row // by the producer id of their records
	emptyAborted []*row            // aborted before anything was appended to the partition
	// abortedSpans caches the sorted union of the aborted ranges. It is invalid while spansStale is set.
	abortedSpans []span
	spansStale   bool
	// abortedCount counts the rows in aborted. peakAborted is its maximum since the last shrink.
	abortedCount, peakAborted int

	pages
	reader *pageReader

	// queued is set while the partition is in the collector's queue, and writingPage while a page write is in flight.
	queued, writingPage bool
	// backoffUntil is when the pageWriter may try the partition again.
	backoffUntil time.Duration
}

type span struct{ first, last wal.Sequence }

func (s span) contains(seq wal.Sequence) bool { return s.first <= seq && seq <= s.last }
func (s span) overlaps(o span) bool           { return s.first <= o.last && o.first <= s.last }
func (s span) extendedBy(o span) span         { return span{min(s.first, o.first), max(s.last, o.last)} }

// FirstOpen returns the lowest sequence that an open transaction may have, or 0 if none is open.
func (p *Partition) FirstOpen() wal.Sequence {
	if len(p.open) == 0 {
		return 0
	}
	return p.open[0].first
}

// Load makes Loaded true for seq and calls then, in a later turn.
func (p *Partition) Load(seq wal.Sequence, then func(error)) {
	p.reader.enqueue(loadRequest{p, seq, then})
}

// Aborted reports whether an aborted range of a producer covers seq, which must be Loaded.
func (p *Partition) Aborted(producerID uint64, seq wal.Sequence) bool {
	w := p.windowOf(seq)
	return (w != nil && w.aborted(producerID, seq)) || p.abortedRowAt(producerID, seq) != nil
}

// abortedRowAt returns the aborted row of a producer that covers seq, or nil.
func (p *Partition) abortedRowAt(producerID uint64, seq wal.Sequence) *row {
	rows := p.aborted[producerID]
	if i := sort.Search(len(rows), func(i int) bool { return rows[i].first > seq }); i > 0 && seq <= rows[i-1].last {
		return rows[i-1]
	}
	return nil
}

// AnyAborted reports whether a record from first to last may be hidden. It is exact where there are no pages.
func (p *Partition) AnyAborted(first, last wal.Sequence) bool {
	return p.AnyControl(first, last) || p.anyAbortedRow(first, last)
}

func (p *Partition) anyAbortedRow(first, last wal.Sequence) bool {
	spans := p.abortedUnion()
	i := sort.Search(len(spans), func(i int) bool { return spans[i].last >= first })
	return i < len(spans) && spans[i].first <= last
}

// Restricts reports whether the partition has an open range, or one that hides messages.
func (p *Partition) Restricts() bool {
	return len(p.open) > 0 || len(p.aborted) > 0 || len(p.roots) > 0
}

func (p *Partition) unused() bool { return !p.Restricts() && len(p.emptyAborted) == 0 && p.Floor == 0 }

func (p *Partition) hasOpen(producer int64) bool {
	return slices.ContainsFunc(p.open, func(r *row) bool { return r.txn.Producer == producer })
}

func (p *Partition) add(r *row) {
	switch {
	case !r.aborted:
		p.open = insertRow(p.open, r)
	case r.last < r.first:
		p.emptyAborted = insertRow(p.emptyAborted, r)
	default:
		if p.aborted == nil {
			p.aborted = make(map[uint64][]*row)
		}
		p.aborted[r.producerID()] = insertRow(p.aborted[r.producerID()], r)
		p.abortedCount++
		p.peakAborted = max(p.peakAborted, p.abortedCount)
		if n := len(p.abortedSpans); p.spansStale || (n > 0 && r.last < p.abortedSpans[n-1].last) {
			p.spansStale = true
		} else {
			p.mergeSpan(span{r.first, r.last})
		}
	}
}

func (p *Partition) remove(r *row) {
	switch {
	case !r.aborted:
		p.open = removeRow(p.open, r)
	case r.last < r.first:
		p.emptyAborted = removeRow(p.emptyAborted, r)
	default:
		id := r.producerID()
		p.aborted[id] = removeRow(p.aborted[id], r)
		if len(p.aborted[id]) == 0 {
			delete(p.aborted, id)
		}
		if merged := p.abortedRowAt(id, r.first); merged == nil || merged.last < r.last {
			p.abortedSpans, p.spansStale = nil, true
		}
		p.abortedCount--
		if p.abortedCount < p.peakAborted/4 {
			p.shrink()
		}
	}
}

// shrink gives back the memory of removed rows, which maps and slices keep.
func (p *Partition) shrink() {
	aborted := make(map[uint64][]*row, len(p.aborted))
	for id, rows := range p.aborted {
		aborted[id] = slices.Clone(rows)
	}
	p.aborted, p.peakAborted = aborted, p.abortedCount
}

// mergeSpan adds s to abortedSpans. s must not end before the last span does.
func (p *Partition) mergeSpan(s span) {
	n := len(p.abortedSpans)
	for ; n > 0 && p.abortedSpans[n-1].last >= s.first-1; n-- {
		s.first = min(s.first, p.abortedSpans[n-1].first)
	}
	p.abortedSpans = append(p.abortedSpans[:n], s)
}

func (p *Partition) abortedUnion() []span {
	if p.spansStale {
		p.abortedSpans, p.spansStale = nil, false
		for _, r := range p.abortedUpTo(unbounded) {
			p.mergeSpan(span{r.first, r.last})
		}
	}
	return p.abortedSpans
}

// abortedUpTo returns the aborted ranges that are not empty and end at or before seq, ordered by their ends.
func (p *Partition) abortedUpTo(seq wal.Sequence) (list []*row) {
	for _, rows := range p.aborted {
		list = append(list, rows[:sort.Search(len(rows), func(i int) bool { return rows[i].last > seq })]...)
	}
	slices.SortFunc(list, func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.txn.Producer, b.txn.Producer))
	})
	return list
}

func insertRow(rows []*row, r *row) []*row {
	return slices.Insert(rows, sort.Search(len(rows), func(i int) bool { return rows[i].first > r.first }), r)
}

// removeRow returns rows without r. It takes constant time in the two usual cases: r is the first row or, after a
// merge, the second to last.
func removeRow(rows []*row, r *row) []*row {
	i := len(rows) - 2
	if i < 0 || rows[i] != r {
		i = slices.Index(rows, r)
	}
	if i > 0 {
		return slices.Delete(rows, i, i+1)
	}
	rows[0] = nil
	return rows[1:]
}
