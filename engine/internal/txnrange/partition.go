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
	open    []*row
	aborted map[uint64][]*row // by the producer id of their records
	empty   []*row            // aborted before anything was appended to the partition
	// covered is the union of the aborted ranges, in order, unless it is stale.
	covered []span
	stale   bool
	// hiding counts the rows in aborted, and peak the most that its memory has held.
	hiding, peak int

	pages
	reader *pageReader

	// queued: the collector will look at the partition. paging: a page is being written.
	queued, paging bool
	// refusedUntil is when the pageWriter may try the partition again.
	refusedUntil time.Duration
}

type span struct{ first, last wal.Sequence }

func (s span) has(seq wal.Sequence) bool { return s.first <= seq && seq <= s.last }
func (s span) meets(o span) bool         { return s.first <= o.last && o.first <= s.last }
func (s span) with(o span) span          { return span{min(s.first, o.first), max(s.last, o.last)} }

// FirstOpen returns the lowest sequence that an open transaction may have, or 0 if none is open.
func (p *Partition) FirstOpen() wal.Sequence {
	if len(p.open) == 0 {
		return 0
	}
	return p.open[0].first
}

// Load makes Loaded true for seq and calls then, in a later turn.
func (p *Partition) Load(seq wal.Sequence, then func(error)) { p.reader.load(load{p, seq, then}) }

// Aborted reports whether an aborted range of a producer covers seq, which must be Loaded.
func (p *Partition) Aborted(producerID uint64, seq wal.Sequence) bool {
	w := p.windowOf(seq)
	return w != nil && w.aborted(producerID, seq) || p.rowAt(producerID, seq) != nil
}

// rowAt returns the aborted row of a producer that covers seq, or nil.
func (p *Partition) rowAt(producerID uint64, seq wal.Sequence) *row {
	rows := p.aborted[producerID]
	if i := sort.Search(len(rows), func(i int) bool { return rows[i].first > seq }); i > 0 && seq <= rows[i-1].last {
		return rows[i-1]
	}
	return nil
}

// AnyAborted reports whether a record from first to last may be hidden. It is exact where there are no pages.
func (p *Partition) AnyAborted(first, last wal.Sequence) bool {
	return p.AnyControl(first, last) || p.anyRow(first, last)
}

func (p *Partition) anyRow(first, last wal.Sequence) bool {
	spans := p.union()
	i := sort.Search(len(spans), func(i int) bool { return spans[i].last >= first })
	return i < len(spans) && spans[i].first <= last
}

// Restricts reports whether the partition has an open range, or one that hides messages.
func (p *Partition) Restricts() bool {
	return len(p.open) > 0 || len(p.aborted) > 0 || len(p.roots) > 0
}

func (p *Partition) unused() bool { return !p.Restricts() && len(p.empty) == 0 && p.Floor == 0 }

func (p *Partition) hasOpen(producer int64) bool {
	return slices.ContainsFunc(p.open, func(r *row) bool { return r.txn.Producer == producer })
}

func (p *Partition) add(r *row) {
	switch {
	case !r.aborted:
		p.open = insert(p.open, r)
	case r.last < r.first:
		p.empty = insert(p.empty, r)
	default:
		if p.aborted == nil {
			p.aborted = make(map[uint64][]*row)
		}
		p.aborted[r.producerID()] = insert(p.aborted[r.producerID()], r)
		p.hiding++
		p.peak = max(p.peak, p.hiding)
		if n := len(p.covered); p.stale || n > 0 && r.last < p.covered[n-1].last {
			p.stale = true
		} else {
			p.cover(span{r.first, r.last})
		}
	}
}

func (p *Partition) remove(r *row) {
	switch {
	case !r.aborted:
		p.open = without(p.open, r)
	case r.last < r.first:
		p.empty = without(p.empty, r)
	default:
		id := r.producerID()
		p.aborted[id] = without(p.aborted[id], r)
		if len(p.aborted[id]) == 0 {
			delete(p.aborted, id)
		}
		if merged := p.rowAt(id, r.first); merged == nil || merged.last < r.last {
			p.covered, p.stale = nil, true
		}
		p.hiding--
		if p.hiding < p.peak/4 {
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
	p.aborted, p.peak = aborted, p.hiding
}

// cover extends the union by a span that does not end before it.
func (p *Partition) cover(s span) {
	n := len(p.covered)
	for ; n > 0 && p.covered[n-1].last >= s.first-1; n-- {
		s.first = min(s.first, p.covered[n-1].first)
	}
	p.covered = append(p.covered[:n], s)
}

func (p *Partition) union() []span {
	if p.stale {
		p.covered, p.stale = nil, false
		for _, r := range p.endingBy(unbounded) {
			p.cover(span{r.first, r.last})
		}
	}
	return p.covered
}

// endingBy returns the aborted ranges that are not empty and end at or before seq, ordered by their ends.
func (p *Partition) endingBy(seq wal.Sequence) (list []*row) {
	for _, rows := range p.aborted {
		list = append(list, rows[:sort.Search(len(rows), func(i int) bool { return rows[i].last > seq })]...)
	}
	slices.SortFunc(list, func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.txn.Producer, b.txn.Producer))
	})
	return list
}

func insert(rows []*row, r *row) []*row {
	return slices.Insert(rows, sort.Search(len(rows), func(i int) bool { return rows[i].first > r.first }), r)
}

// without takes constant time for the first row, which is usually the one that goes, and for the last but one, which
// goes in a merge.
func without(rows []*row, r *row) []*row {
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
