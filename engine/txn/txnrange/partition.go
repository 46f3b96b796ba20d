package txnrange

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal"
)

// Partition holds the open and aborted transaction ranges of one partition, as committed in the ledger. It implements
// logread.Transactions.
type Partition struct {
	ID kafkatxn.Partition
	// LowestReadable is the lowest sequence that may be read, or 0 if there is no such limit. The aborted ranges before
	// it were deleted after a trim, so aborted messages there could no longer be recognized.
	LowestReadable wal.Sequence

	// Each list of rows is ordered by first sequence. The ranges of one producer do not overlap.
	openRows          []*rangeRow
	abortedByProducer map[uint64][]*rangeRow // by the producer id of their records
	emptyAbortedRows  []*rangeRow            // aborted before anything was appended to the partition
	// abortedSpans caches the sequences that any aborted range covers, as sorted intervals. It is invalid while
	// spansStale is set.
	abortedSpans []seqInterval
	spansStale   bool
	// abortedCount counts the rows in abortedByProducer. peakAbortedCount is its maximum since shrinkAbortedRows last
	// ran.
	abortedCount, peakAbortedCount int

	partitionPages
	pageReader *pageReader

	// inCollectorQueue is set while the partition is in the obsoleteRowCollector's queue. writingPage is set while a
	// write of one of its pages is in flight.
	inCollectorQueue, writingPage bool
	// backoffUntil is when the pageWriter may try the partition again.
	backoffUntil time.Duration
}

// seqInterval is an interval of sequences. It includes both first and last.
type seqInterval struct{ first, last wal.Sequence }

func (s seqInterval) contains(seq wal.Sequence) bool { return s.first <= seq && seq <= s.last }
func (s seqInterval) overlaps(o seqInterval) bool    { return s.first <= o.last && o.first <= s.last }
func (s seqInterval) extendedBy(o seqInterval) seqInterval {
	return seqInterval{min(s.first, o.first), max(s.last, o.last)}
}

// FirstOpenSequence returns the lowest sequence that an open transaction may have, or 0 if none is open.
func (p *Partition) FirstOpenSequence() wal.Sequence {
	if len(p.openRows) == 0 {
		return 0
	}
	return p.openRows[0].first
}

// LoadAborts reads the pages that are needed to make AbortsLoaded true for seq. It calls `then` with the outcome, in a
// later turn.
func (p *Partition) LoadAborts(seq wal.Sequence, then func(error)) {
	p.pageReader.enqueue(loadRequest{p, seq, then})
}

// Aborted reports whether an aborted range of a producer covers seq. AbortsLoaded must be true for seq.
func (p *Partition) Aborted(producerID uint64, seq wal.Sequence) bool {
	w := p.windowOf(seq)
	return (w != nil && w.isAborted(producerID, seq)) || p.abortedRowAt(producerID, seq) != nil
}

// abortedRowAt returns the aborted row of a producer that covers seq, or nil.
func (p *Partition) abortedRowAt(producerID uint64, seq wal.Sequence) *rangeRow {
	rows := p.abortedByProducer[producerID]
	if i := sort.Search(len(rows), func(i int) bool { return rows[i].first > seq }); i > 0 && seq <= rows[i-1].last {
		return rows[i-1]
	}
	return nil
}

// AnyAborted reports whether a record from first to last may be hidden from readers. It can return a false positive
// only for sequences whose aborted ranges have been moved to pages on disk.
func (p *Partition) AnyAborted(first, last wal.Sequence) bool {
	return p.AnyControl(first, last) || p.overlapsAbortedRow(first, last)
}

func (p *Partition) overlapsAbortedRow(first, last wal.Sequence) bool {
	spans := p.abortedUnion()
	i := sort.Search(len(spans), func(i int) bool { return spans[i].last >= first })
	return i < len(spans) && spans[i].first <= last
}

// RestrictsReaders reports whether transactions limit what the partition's readers see: it has an open range, or an
// aborted range that hides messages.
func (p *Partition) RestrictsReaders() bool {
	return len(p.openRows) > 0 || len(p.abortedByProducer) > 0 || len(p.rootPages) > 0
}

func (p *Partition) hasNoRows() bool {
	return !p.RestrictsReaders() && len(p.emptyAbortedRows) == 0 && p.LowestReadable == 0
}

func (p *Partition) hasOpenRange(producer int64) bool {
	return slices.ContainsFunc(p.openRows, func(r *rangeRow) bool { return r.txn.Producer == producer })
}

func (p *Partition) add(r *rangeRow) {
	switch {
	case !r.aborted:
		p.openRows = insertRow(p.openRows, r)
	case r.last < r.first:
		p.emptyAbortedRows = insertRow(p.emptyAbortedRows, r)
	default:
		if p.abortedByProducer == nil {
			p.abortedByProducer = make(map[uint64][]*rangeRow)
		}
		p.abortedByProducer[r.producerID()] = insertRow(p.abortedByProducer[r.producerID()], r)
		p.abortedCount++
		p.peakAbortedCount = max(p.peakAbortedCount, p.abortedCount)
		if n := len(p.abortedSpans); p.spansStale || (n > 0 && r.last < p.abortedSpans[n-1].last) {
			p.spansStale = true
		} else {
			p.mergeSpan(seqInterval{r.first, r.last})
		}
	}
}

func (p *Partition) remove(r *rangeRow) {
	switch {
	case !r.aborted:
		p.openRows = removeRow(p.openRows, r)
	case r.last < r.first:
		p.emptyAbortedRows = removeRow(p.emptyAbortedRows, r)
	default:
		id := r.producerID()
		p.abortedByProducer[id] = removeRow(p.abortedByProducer[id], r)
		if len(p.abortedByProducer[id]) == 0 {
			delete(p.abortedByProducer, id)
		}
		if merged := p.abortedRowAt(id, r.first); merged == nil || merged.last < r.last {
			p.abortedSpans, p.spansStale = nil, true
		}
		p.abortedCount--
		if p.abortedCount < p.peakAbortedCount/4 {
			p.shrinkAbortedRows()
		}
	}
}

// shrinkAbortedRows copies abortedByProducer to free the memory of removed rows, which Go's maps and slices retain.
func (p *Partition) shrinkAbortedRows() {
	aborted := make(map[uint64][]*rangeRow, len(p.abortedByProducer))
	for id, rows := range p.abortedByProducer {
		aborted[id] = slices.Clone(rows)
	}
	p.abortedByProducer, p.peakAbortedCount = aborted, p.abortedCount
}

// mergeSpan adds the interval s to abortedSpans, and merges it with the intervals that it touches. s must not end
// before the last of them does.
func (p *Partition) mergeSpan(s seqInterval) {
	n := len(p.abortedSpans)
	for ; n > 0 && p.abortedSpans[n-1].last >= s.first-1; n-- {
		s.first = min(s.first, p.abortedSpans[n-1].first)
	}
	p.abortedSpans = append(p.abortedSpans[:n], s)
}

func (p *Partition) abortedUnion() []seqInterval {
	if p.spansStale {
		p.abortedSpans, p.spansStale = nil, false
		for _, r := range p.abortedRowsUpTo(unboundedSequence) {
			p.mergeSpan(seqInterval{r.first, r.last})
		}
	}
	return p.abortedSpans
}

// abortedRowsUpTo returns the aborted ranges that are not empty and end at or before seq, ordered by their ends.
func (p *Partition) abortedRowsUpTo(seq wal.Sequence) (list []*rangeRow) {
	for _, rows := range p.abortedByProducer {
		list = append(list, rows[:sort.Search(len(rows), func(i int) bool { return rows[i].last > seq })]...)
	}
	slices.SortFunc(list, func(a, b *rangeRow) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.txn.Producer, b.txn.Producer))
	})
	return list
}

func insertRow(rows []*rangeRow, r *rangeRow) []*rangeRow {
	return slices.Insert(rows, sort.Search(len(rows), func(i int) bool { return rows[i].first > r.first }), r)
}

// removeRow returns rows without r. It takes constant time in the two usual cases: when r is the first row, and when r
// is the second to last row, as it is after two aborted ranges were merged.
func removeRow(rows []*rangeRow, r *rangeRow) []*rangeRow {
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
