package logread

import "github.com/mortarmq/mortarmq/wal"

// Transactions says what Kafka transactions hold back or hide in one partition. A transaction's batches are whole
// records, so every answer holds for all messages of a record.
type Transactions interface {
	// FirstOpen returns the lowest sequence that an open transaction may have, or 0 if none is open.
	FirstOpen() wal.Sequence
	// Aborted reports whether an aborted transaction of a producer covers seq.
	Aborted(producerID uint64, seq wal.Sequence) bool
	// AnyAborted reports whether some aborted transaction covers a sequence from first to last.
	AnyAborted(first, last wal.Sequence) bool
}

// Paged is implemented by the Transactions of a partition that has some of its aborted ranges on disk, in control
// records. Its AnyAborted may be true where nothing is aborted.
type Paged interface {
	// Loaded reports whether Aborted is valid for seq.
	Loaded(seq wal.Sequence) bool
	// Load is documented at Partition.LoadAborted.
	Load(seq wal.Sequence, then func(error))
	// AnyControl reports whether a control record may lie from first to last.
	AnyControl(first, last wal.Sequence) bool
}

// Knows reports whether Hides is valid for the record that holds seq. If not, a reader has to call LoadAborted.
func (p *Partition) Knows(seq wal.Sequence) bool { return p.Transactions == nil || p.loaded(seq) }

func (p *Partition) loaded(seq wal.Sequence) bool {
	paged, ok := p.Transactions.(Paged)
	return !ok || seq < p.First || paged.Loaded(seq)
}

// LoadAborted reads the aborted ranges around seq, for which Knows is false. It calls then in a later turn, unless the
// loop has stopped. Without an error, Knows is true during that call. wal.ErrNoMemory is temporary.
func (p *Partition) LoadAborted(seq wal.Sequence, then func(error)) {
	p.Transactions.(Paged).Load(seq, func(err error) {
		if p.Knows(seq) { // also if a trim has overtaken the read
			err = nil
		}
		then(err)
	})
}

// Stable returns the stable end: the last sequence before the oldest open transaction. It never decreases.
func (p *Partition) Stable() wal.Sequence {
	if p.Transactions != nil {
		if open := p.Transactions.FirstOpen(); open != 0 {
			return min(p.Last, open-1)
		}
	}
	return p.Last
}

// Hides reports whether a record, or the head of one, belongs to an aborted transaction or is a control record. It is
// also true if that is not known, so a reader checks Knows before it skips the record.
func (p *Partition) Hides(rec *wal.Record) bool {
	return rec.Flags&wal.FlagControl != 0 || p.Transactions != nil && p.aborted(rec)
}

func (p *Partition) aborted(rec *wal.Record) bool {
	last := rec.Last() // a purge may have removed the first messages of a batch
	return !p.loaded(last) || p.Transactions.Aborted(rec.ProducerID, last)
}

// mayHaveControl reports whether a control record may lie in a range.
func (p *Partition) mayHaveControl(first, last wal.Sequence) bool {
	paged, ok := p.Transactions.(Paged)
	return ok && paged.AnyControl(first, last)
}

// hasControl reports whether the owner of some records is a chunk with a control record. A node that has lost its
// journal can have such records in its segments without a trace in the ledger.
func hasControl(owner any) bool {
	c, ok := owner.(*wal.Chunk)
	return ok && c.HasControl()
}

// mayHide reports whether Hides may be true for a record in a range.
func (p *Partition) mayHide(first, last wal.Sequence) bool {
	return p.Transactions != nil && p.Transactions.AnyAborted(first, last)
}
