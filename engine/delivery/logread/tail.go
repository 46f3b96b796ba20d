package logread

import (
	"sort"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// Partition holds the bounds of a partition's readable messages, and its newest records, which are in memory.
type Partition struct {
	// First is the oldest stored sequence, 0 if there never was one. Last is the newest committed one.
	First, Last wal.Sequence
	// TrimmedBefore is the sequence before which the latest committed trim has removed the partition's segments. It
	// counts only trims that this node has applied, and is at most First.
	TrimmedBefore wal.Sequence
	// RemovedBefore is the sequence before which retention and purges have removed everything, parcels included.
	RemovedBefore wal.Sequence
	// ReportedLogStart is the log start that is reported to the readers of a compacted partition.
	ReportedLogStart wal.Sequence
	// LostBefore is the sequence before which a compacted partition has lost messages. Reads there fail.
	LostBefore wal.Sequence
	// LastGapSequence is the last sequence of the newest record in which messages are missing: a gap record or a sparse
	// batch. Only records that have entered the Tail count. It is 0 if there was none.
	LastGapSequence wal.Sequence
	// LastSparseSequence is the last sequence of the newest sparse batch that has entered the tail, or 0. Records up to
	// there are read through the Store even if they are in the tail, so that sparse batches get split.
	LastSparseSequence wal.Sequence
	// LastGroupCopySequence is the sequence of the newest group copy (see Audience) that has entered the tail, or 0.
	LastGroupCopySequence wal.Sequence
	// Transactions is nil while no transaction is open or aborted. Survivors is nil unless the partition is compacted.
	Transactions   Transactions
	Survivors      Survivors
	DelayedParcels DelayedParcels
	Stream         wal.StreamID
	// HoldsParcels is set if the partition's own records are parcels.
	HoldsParcels bool

	tailRecordRuns container.Deque[recordRun] // the records in memory, without gaps up to Last
	fetches        fetchList
	topicDeleted   bool
}

// MarkTopicDeleted marks the partition's topic as deleted. Its rounds stay in the tail until they are evicted as usual.
func (p *Partition) MarkTopicDeleted() {
	p.tailRecordRuns, p.topicDeleted = container.Deque[recordRun]{}, true
}

// IsTopicDeleted reports whether the topic was deleted.
func (p *Partition) IsTopicDeleted() bool { return p.topicDeleted }

// InTail reports whether a message is in memory.
func (p *Partition) InTail(seq wal.Sequence) bool {
	return p.tailRecordRuns.Len() > 0 && p.tailRecordRuns.Front().first <= seq && seq <= p.Last
}

// servesFromTail reports whether the message at seq can be read directly from the rounds in memory. It must not have
// been removed, and must come after all sparse batches.
func (p *Partition) servesFromTail(seq wal.Sequence) bool {
	return seq >= p.First && seq > p.LastSparseSequence && p.InTail(seq)
}

// tailPosition remembers where a reader last was in the tail, which speeds up its next lookup. The zero value is valid.
type tailPosition struct {
	recordRunNumber uint64
	inRecordRun     recordPosition
}

// findInTail looks up a message that is in the tail.
func (p *Partition) findInTail(pos *tailPosition, seq wal.Sequence, hit *Hit) {
	p.seekRecordRun(pos, seq).find(&pos.inRecordRun, seq, hit)
}

// seekRecordRun returns the recordRun of the tail that holds seq, and moves pos to it.
func (p *Partition) seekRecordRun(pos *tailPosition, seq wal.Sequence) *recordRun {
	i := int(pos.recordRunNumber - p.tailRecordRuns.Popped())
	if !p.recordRunHas(i, seq) {
		if i++; !p.recordRunHas(i, seq) {
			i = p.recordRunIndexOf(seq)
		}
		*pos = tailPosition{recordRunNumber: p.tailRecordRuns.Popped() + uint64(i)}
	}
	return p.tailRecordRuns.At(i)
}

func (p *Partition) recordRunHas(i int, seq wal.Sequence) bool {
	return i >= 0 && i < p.tailRecordRuns.Len() && p.tailRecordRuns.At(i).has(seq)
}

// recordRunIndexOf returns the index in tailRecordRuns of the first recordRun that ends at or after seq.
func (p *Partition) recordRunIndexOf(seq wal.Sequence) int {
	return sort.Search(p.tailRecordRuns.Len(), func(i int) bool { return p.tailRecordRuns.At(i).last >= seq })
}

// FirstInTailSince returns the first message in memory that was stored at or after a Unix time in milliseconds, or
// Last+1.
func (p *Partition) FirstInTailSince(ms uint64) wal.Sequence {
	var rec wal.Record
	later := sort.Search(p.tailRecordRuns.Len(), func(i int) bool { // broker time never decreases in a partition
		wal.PeekRecord(p.tailRecordRuns.At(i).data, &rec)
		return rec.TimestampMs >= ms
	})
	for i := max(later-1, 0); i < p.tailRecordRuns.Len(); i++ {
		for data := p.tailRecordRuns.At(i).data; len(data) > 0; {
			if data = data[wal.PeekRecord(data, &rec):]; rec.TimestampMs >= ms {
				return rec.Sequence
			}
		}
	}
	return p.Last + 1
}

// Tail keeps a journal's newest committed rounds in memory, with one reference on each.
type Tail struct {
	// LastRoundInSegments is the newest round that is in the segments. Later ones cannot be evicted, because they
	// cannot be read from anywhere else.
	LastRoundInSegments wal.RoundNumber

	rounds              container.Deque[tailRound]
	recordRunPartitions container.Deque[*Partition] // the partition of each recordRun, in the order of the rounds
	bytes               int64
}

type tailRound struct {
	round          *wal.Round
	recordRunCount int
}

// Bytes returns the size of the rounds in memory.
func (t *Tail) Bytes() int64 { return t.bytes }

// RoundCount returns the number of rounds in memory.
func (t *Tail) RoundCount() int { return t.rounds.Len() }

// Add appends the records of e, an entry of the newest round r, to the tail of partition p. It skips the records before
// the sequence `from`. It returns the records that it added.
func (t *Tail) Add(p *Partition, r *wal.Round, e *wal.Entry, from wal.Sequence) []byte {
	if e.Last() < from {
		return nil
	}
	added := recordRun{owner: r, data: r.Data(e), first: e.First, last: e.Last()}
	if e.First < from {
		var hit Hit
		added.find(new(recordPosition), from, &hit)
		added.data, added.first, added.sampledPositions = hit.Data, hit.Record.Sequence, nil
	}
	if t.rounds.Len() == 0 || t.rounds.Back().round != r {
		r.Retain()
		t.rounds.Push(tailRound{round: r})
		t.bytes += int64(r.MemoryBytes())
	}
	t.rounds.Back().recordRunCount++
	t.recordRunPartitions.Push(p)
	p.tailRecordRuns.Push(added)
	if p.First == 0 {
		p.First = added.first
	}
	p.Last = added.last
	return added.data
}

// Evict releases the oldest round if it is in the segments, and reports whether it did.
func (t *Tail) Evict() bool {
	if t.rounds.Len() == 0 || t.rounds.Front().round.Number > t.LastRoundInSegments {
		return false
	}
	t.releaseOldestRound()
	return true
}

// Close releases every round.
func (t *Tail) Close() {
	for t.rounds.Len() > 0 {
		t.releaseOldestRound()
	}
}

func (t *Tail) releaseOldestRound() {
	oldest := t.rounds.Pop()
	for range oldest.recordRunCount {
		if p := t.recordRunPartitions.Pop(); !p.topicDeleted {
			p.tailRecordRuns.Pop()
		}
	}
	t.bytes -= int64(oldest.round.MemoryBytes())
	oldest.round.Release()
}
