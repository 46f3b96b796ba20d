package record

import "github.com/mortarmq/mortarmq/wal"

// Bounds locates a producer's batch in a partition, where it is one record or several parts.
type Bounds struct {
	// First is the batch's first sequence, or 0 if the batch begins before the records that were seen. Last is the last
	// of its sequences that was seen.
	First, Last uint64
	// TimeMs is when the batch was stored, in Unix milliseconds.
	TimeMs uint64
	// Complete is set once a record after the batch was seen.
	Complete bool
}

// Extend examines the partition's next stored records. The first record that it ever gets determines the batch.
func (b *Bounds) Extend(records []byte) {
	var rec wal.Record
	for len(records) > 0 {
		records = records[wal.PeekRecord(records, &rec):]
		if rec.ReplFlags&wal.ContinuesPublish == 0 {
			if b.Last != 0 {
				b.Complete = true
				return
			}
			b.First = uint64(rec.Sequence)
		}
		b.Last, b.TimeMs = uint64(rec.Last()), rec.TimestampMs
	}
}
