package timerstore

import "github.com/mortarmq/mortarmq/wal"

// CopiesEnd returns the sequence after the last message of a partition that the ledger lists in a parcel, or 0. It also
// works on a follower.
func (ts *Store) CopiesEnd(topic, partition uint16) wal.Sequence {
	if ts.ends.byPartition == nil {
		ts.ends.byPartition = map[partitionID]wal.Sequence{}
		table := ts.cfg.Ledger.Table(ParcelTable)
		for key, value := range table.All() {
			ts.ends.add(key, value)
		}
		table.Watch(ts.ends.onRowChanged)
	}
	return ts.ends.byPartition[partitionID{topic, partition}]
}

type partitionID struct{ topic, partition uint16 }

// parcelEnds caches where each partition's parcels end, because ParcelTable has no index by partition.
type parcelEnds struct {
	byPartition map[partitionID]wal.Sequence // nil if it must be rebuilt
}

func (e *parcelEnds) add(key string, value []byte) {
	if pc, ok := decodeParcel(key, value); ok {
		id := partitionID{pc.topic, pc.partition}
		e.byPartition[id] = max(e.byPartition[id], wal.Sequence(pc.Span.Last)+1)
	}
}

func (e *parcelEnds) onRowChanged(key string, value []byte) {
	switch {
	case value == nil: // the row was deleted
		e.byPartition = nil
	case e.byPartition != nil:
		e.add(key, value)
	}
}
