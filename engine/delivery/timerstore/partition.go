package timerstore

import (
	"sort"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// Partition holds the parcels of an ordinary partition. It has none on a follower.
type Partition struct {
	log     *logread.Partition
	readers Readers
	parcels []*Parcel // sorted by sequence
}

// Readers are the consumer groups of a partition, other than temporary ones.
type Readers interface {
	// FirstSeqAfterPendingTrim returns the oldest sequence in the segments at which a group may still start.
	FirstSeqAfterPendingTrim() wal.Sequence
	// MayNeed reports whether a group may still have to receive a message of the span.
	MayNeed(span *ledger.Span) bool
	// MayHaveUnfinished reports whether a group may have reached one of the sequences from first to last without
	// having finished it.
	MayHaveUnfinished(first, last wal.Sequence) bool
	// HasUnfinished reports whether a group has reached a message of the delayed record rec without having finished it.
	HasUnfinished(rec *wal.Record) bool
}

// Attach connects p to a partition's log, whose readers then find the messages in p's parcels.
func (p *Partition) Attach(log *logread.Partition, readers Readers) {
	p.log, p.readers, log.DelayedParcels = log, readers, p
}

// Len returns the number of parcels.
func (p *Partition) Len() int { return len(p.parcels) }

// Between returns the parcels that overlap the sequences [from, to).
func (p *Partition) Between(from, to wal.Sequence) []*Parcel {
	list := p.parcels
	list = list[sort.Search(len(list), func(i int) bool { return list[i].Span.Last >= ledger.Sequence(from) }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].Span.First >= ledger.Sequence(to) })]
}

// ParcelFrom implements logread.DelayedParcels.
func (p *Partition) ParcelFrom(seq wal.Sequence) (logread.Parcel, bool) {
	list := p.Between(seq, logread.AllSequences)
	if len(list) == 0 {
		return logread.Parcel{}, false
	}
	first, last := wal.Sequence(list[0].Span.First), wal.Sequence(list[0].Span.Last)
	return logread.Parcel{Topic: port.TimerTopic, StoredAtSequence: list[0].recordSeq, First: first, Last: last}, true
}
