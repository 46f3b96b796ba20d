package logread

import "github.com/mortarmq/mortarmq/wal"

// Transactions describes the open and aborted Kafka transactions of one partition. A record belongs to at most one
// transaction, so each result holds for all messages of a record.
type Transactions interface {
	// FirstOpenSequence returns the lowest sequence that an open transaction may have, or 0 if none is open.
	FirstOpenSequence() wal.Sequence
	// Aborted reports whether an aborted transaction of a producer covers seq.
	Aborted(producerID uint64, seq wal.Sequence) bool
	// AnyAborted reports whether an aborted transaction may cover a sequence from first to last.
	AnyAborted(first, last wal.Sequence) bool
	// AbortsLoaded reports whether the ranges of aborted transactions around seq are in memory. Only then is the result
	// of Aborted valid for seq.
	AbortsLoaded(seq wal.Sequence) bool
	// LoadAborts reads the ranges of aborted transactions around seq from disk, and calls `then` in a later turn. If
	// the error is wal.ErrNoMemory, the caller may try again.
	LoadAborts(seq wal.Sequence, then func(error))
	// AnyControl reports whether the sequences from first to last may include a control record. That is a record that
	// the broker wrote for itself, and that no reader sees.
	AnyControl(first, last wal.Sequence) bool
}

// visibilityKnown reports whether the partition can tell from memory if the record that holds seq was aborted.
// Otherwise the ranges of aborted transactions around seq must first be read from disk.
func (p *Partition) visibilityKnown(seq wal.Sequence) bool {
	return p.Transactions == nil || seq < p.First || p.Transactions.AbortsLoaded(seq)
}

// StableEnd returns the stable end: the last sequence before the oldest open transaction. It never decreases.
func (p *Partition) StableEnd() wal.Sequence {
	if p.Transactions != nil {
		if open := p.Transactions.FirstOpenSequence(); open != 0 {
			return min(p.Last, open-1)
		}
	}
	return p.Last
}

// hides reports whether readers must not see rec, because it is a control record or belongs to an aborted transaction.
// Only rec's header is needed. hides also returns true while the aborted ranges around rec are not loaded, so a reader
// checks visibilityKnown before it skips the record.
func (p *Partition) hides(rec *wal.Record) bool {
	return rec.Flags&wal.FlagControl != 0 || (p.Transactions != nil && p.mayBeAborted(rec))
}

func (p *Partition) mayBeAborted(rec *wal.Record) bool {
	last := rec.Last() // a purge may have removed the first messages of a batch
	return !p.visibilityKnown(last) || p.Transactions.Aborted(rec.ProducerID, last)
}

// mayHaveControl reports whether the sequences from first to last may include a control record.
func (p *Partition) mayHaveControl(first, last wal.Sequence) bool {
	return p.Transactions != nil && p.Transactions.AnyControl(first, last)
}

// mayHide reports whether the sequences from first to last may include a record that readers must not see.
func (p *Partition) mayHide(first, last wal.Sequence) bool {
	return p.Transactions != nil && p.Transactions.AnyAborted(first, last)
}
