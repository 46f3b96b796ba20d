package logread

import "github.com/mortarmq/mortarmq/wal"

// Transactions describes the open and aborted Kafka transactions of one partition. A record belongs to at most one
// transaction, so each result holds for all messages of a record.
type Transactions interface {
	// FirstOpen returns the lowest sequence that an open transaction may have, or 0 if none is open.
	FirstOpen() wal.Sequence
	// Aborted reports whether an aborted transaction of a producer covers seq.
	Aborted(producerID uint64, seq wal.Sequence) bool
	// AnyAborted reports whether an aborted transaction may cover a sequence from first to last.
	AnyAborted(first, last wal.Sequence) bool
	// Loaded reports whether Aborted is valid for seq. Some aborted ranges may be on disk, in control records.
	Loaded(seq wal.Sequence) bool
	// Load makes Loaded true for seq, and calls `then` in a later turn. wal.ErrNoMemory is temporary.
	Load(seq wal.Sequence, then func(error))
	// AnyControl reports whether a control record may lie from first to last.
	AnyControl(first, last wal.Sequence) bool
}

// visibilityKnown reports whether it is known if the record that holds seq was aborted. If it is not known, the ranges
// of aborted transactions around seq must first be read from disk.
func (p *Partition) visibilityKnown(seq wal.Sequence) bool {
	return p.Transactions == nil || seq < p.First || p.Transactions.Loaded(seq)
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

// hides reports whether a record, or the head of one, belongs to an aborted transaction or is a control record. It is
// also true if that is not known, so a reader checks visibilityKnown before it skips the record.
func (p *Partition) hides(rec *wal.Record) bool {
	return rec.Flags&wal.FlagControl != 0 || (p.Transactions != nil && p.mayBeAborted(rec))
}

func (p *Partition) mayBeAborted(rec *wal.Record) bool {
	last := rec.Last() // a purge may have removed the first messages of a batch
	return !p.visibilityKnown(last) || p.Transactions.Aborted(rec.ProducerID, last)
}

// mayHaveControl reports whether a control record may lie in a range.
func (p *Partition) mayHaveControl(first, last wal.Sequence) bool {
	return p.Transactions != nil && p.Transactions.AnyControl(first, last)
}

// mayHide reports whether hides may be true for a record in a range.
func (p *Partition) mayHide(first, last wal.Sequence) bool {
	return p.Transactions != nil && p.Transactions.AnyAborted(first, last)
}
