package logread

import (
	"fmt"

	"github.com/mortarmq/mortarmq/wal"
)

// Messages that remain before Partition.First are stored in parcels: records of a hidden topic whose values are the
// original records. A parcel holds either messages that compaction has kept or delayed messages, and never aborted
// ones.

// Survivors gives access to the messages that compaction has kept.
type Survivors interface {
	// NextSurvivorSeq returns the lowest sequence from seq on that may have survived, or Partition.First if there is
	// none.
	NextSurvivorSeq(seq wal.Sequence) wal.Sequence
	// RemovedBefore returns a sequence before which retention or a purge has removed everything.
	RemovedBefore() wal.Sequence
	// Read is like wal.Store.Read. If the first requested message is in a parcel, it returns the rest of that parcel.
	Read(*wal.ReadRequest)
}

// DelayedParcels gives access to the delayed messages that were copied to parcels so that they outlive their segments.
type DelayedParcels interface {
	// ParcelFrom returns the first parcel that ends at or after seq, even if the removal of the segments that it
	// replaces is not committed yet.
	ParcelFrom(seq wal.Sequence) (Parcel, bool)
}

// Parcel is the location of a parcel. The kept messages with sequences from First to Last are stored in one record of
// the hidden topic Topic. StoredAtSequence is the sequence of that record.
type Parcel struct {
	Topic                         string
	StoredAtSequence, First, Last wal.Sequence
}

// Unpack returns the parcel's records, starting at sequence from. They point into c, which must begin with the record
// that stores the parcel.
func (pc Parcel) Unpack(c *wal.Chunk, from wal.Sequence) (*wal.Chunk, error) {
	records, err := c.Embedded(from)
	if err == nil && (records == nil || records.Last() != pc.Last || records.First < pc.First) {
		return nil, pc.CorruptionError()
	}
	return records, err
}

// CorruptionError returns the error for a parcel that is not where it should be.
func (pc Parcel) CorruptionError() error {
	return fmt.Errorf("record %d of topic %s is missing or lacks its messages: %w",
		pc.StoredAtSequence, pc.Topic, wal.ErrCorrupt)
}

// nextDelayedParcel returns the first parcel of delayed messages that ends at or after seq. It ignores parcels that
// begin at or after p.First, because the removal of the segments that they replace is not committed, and may never be.
func (p *Partition) nextDelayedParcel(seq wal.Sequence) (Parcel, bool) {
	if seq >= p.First || p.DelayedParcels == nil {
		return Parcel{}, false
	}
	pc, ok := p.DelayedParcels.ParcelFrom(seq)
	return pc, ok && pc.First < p.First
}

// CanSendFromFiles reports whether the messages from seq on may be sent from their segments' files.
func (p *Partition) CanSendFromFiles(seq wal.Sequence) bool {
	copied := false
	if p.DelayedParcels != nil {
		_, copied = p.DelayedParcels.ParcelFrom(0)
	}
	return seq >= p.First && !copied
}

// unpackDelayed returns the records of a successful read that had includeDelayed set. If the read fetched a parcel of
// delayed messages, it returns the records inside that parcel.
func (r *pendingRead) unpackDelayed() (*wal.Chunk, error) {
	at, chunk, direct := r.req.From, r.req.Chunk, r.parcel == Parcel{}
	found := chunk != nil && chunk.First <= at
	switch now, inParcel := r.partition.nextDelayedParcel(r.from); {
	case direct && (found || !inParcel):
		return chunk, nil
	case found:
		return r.parcel.Unpack(chunk, r.from)
	case r.parcel == now && (chunk != nil || at < r.req.Oldest):
		return nil, now.CorruptionError()
	default:
		// The records were trimmed or moved during the read, or are not in a segment yet. This error makes the reader
		// try again.
		return nil, wal.ErrNoMemory
	}
}
