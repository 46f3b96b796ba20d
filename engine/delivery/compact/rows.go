package compact

import (
	"iter"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// ParcelRow describes a stored parcel to other packages, which use it for statistics and to check trims.
type ParcelRow struct {
	Topic, Partition uint16
	Incarnation      uint64
	// First and Last are the sequences of the parcel's first and last message. Readers use the parcel once the
	// partition's segments are trimmed beyond Last.
	First, Last         wal.Sequence
	MessageCount, Bytes int
	// RecordSeq is the sequence of the parcel's record in the journal's partition of ParcelTopic.
	RecordSeq wal.Sequence
}

// Tables reads the keyed tables of a journal's ledger.
type Tables interface {
	Table(id ledger.TableID) *ledger.Table
}

// ParcelRowCount returns the number of parcels in a journal.
func ParcelRowCount(l Tables) int { return l.Table(parcelTable).Len() }

// ParcelRows yields the stored parcels of a journal. It reads only the ledger, so it also works on a follower.
func ParcelRows(l Tables) iter.Seq[ParcelRow] { return rowsByLostFlag(l, false) }

// LostParcelRows yields the parcels whose rows record that they are lost.
func LostParcelRows(l Tables) iter.Seq[ParcelRow] { return rowsByLostFlag(l, true) }

func rowsByLostFlag(l Tables, lost bool) iter.Seq[ParcelRow] {
	return func(yield func(ParcelRow) bool) {
		for key, value := range l.Table(parcelTable).All() {
			pc, ok := decodeParcel([]byte(key), value)
			if !ok || pc.isLost() != lost {
				continue
			}
			if !yield(ParcelRow{
				pc.topic, pc.partition, pc.incarnation, pc.first, pc.last,
				pc.messageCount, pc.storedBytes, pc.recordSeq,
			}) {
				return
			}
		}
	}
}
