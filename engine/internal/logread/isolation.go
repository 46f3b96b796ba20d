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

// Stable returns the stable end: the last sequence before the oldest open transaction. It never decreases.
func (p *Partition) Stable() wal.Sequence {
	if p.Transactions != nil {
		if open := p.Transactions.FirstOpen(); open != 0 {
			return min(p.Last, open-1)
		}
	}
	return p.Last
}

// Hides reports whether a record, or the head of one, belongs to an aborted transaction.
func (p *Partition) Hides(rec *wal.Record) bool {
	return p.Transactions != nil && p.Transactions.Aborted(rec.ProducerID, rec.Sequence)
}

// mayHide reports whether Hides may be true for a record in a range.
func (p *Partition) mayHide(first, last wal.Sequence) bool {
	return p.Transactions != nil && p.Transactions.AnyAborted(first, last)
}
