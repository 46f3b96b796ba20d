package txnrange

import (
	"cmp"
	"slices"
	"sort"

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
	// queued: the collector will look at the partition.
	queued bool
}

type span struct{ first, last wal.Sequence }

// FirstOpen returns the lowest sequence that an open transaction may have, or 0 if none is open.
func (p *Partition) FirstOpen() wal.Sequence {
	if len(p.open) == 0 {
		return 0
	}
	return p.open[0].first
}

// Aborted reports whether an aborted range of a producer covers seq.
func (p *Partition) Aborted(producerID uint64, seq wal.Sequence) bool {
	rows := p.aborted[producerID]
	i := sort.Search(len(rows), func(i int) bool { return rows[i].first > seq })
	return i > 0 && seq <= rows[i-1].last
}

// AnyAborted reports whether some aborted range covers a sequence from first to last.
func (p *Partition) AnyAborted(first, last wal.Sequence) bool {
	spans := p.union()
	i := sort.Search(len(spans), func(i int) bool { return spans[i].last >= first })
	return i < len(spans) && spans[i].first <= last
}

// Restricts reports whether the partition has an open range, or one that hides messages.
func (p *Partition) Restricts() bool { return len(p.open) > 0 || len(p.aborted) > 0 }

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
		if p.aborted[id] = without(p.aborted[id], r); len(p.aborted[id]) == 0 {
			delete(p.aborted, id)
		}
		p.stale = true
	}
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

// without takes constant time for the first row, which is usually the one that goes.
func without(rows []*row, r *row) []*row {
	i := slices.Index(rows, r)
	if i > 0 {
		return slices.Delete(rows, i, i+1)
	}
	rows[0] = nil
	return rows[1:]
}
