package record

import "github.com/mortarmq/mortarmq/wal"

// StoredRange is the sequences of one record, and the leader epoch in which it was stored.
type StoredRange struct {
	First, Last uint64
	Epoch       uint32
}

// FirstRange describes the first of the records of a read, if there is one.
func FirstRange(records []byte) (_ StoredRange, found bool) {
	if len(records) == 0 {
		return StoredRange{}, false
	}
	var rec wal.Record
	wal.PeekRecord(records, &rec)
	return StoredRange{First: uint64(rec.Sequence), Last: uint64(rec.Last()), Epoch: uint32(rec.LeaderEpoch)}, true
}
