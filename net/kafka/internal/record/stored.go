package record

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// StoredTimes yields the broker's time and the number of messages of each stored record that begins before the
// sequence end. It skips gaps.
func StoredTimes(records []byte, end uint64) iter.Seq2[time.Time, int] {
	return func(yield func(time.Time, int) bool) {
		var rec wal.Record
		for rest := records; len(rest) > 0; {
			rest = rest[wal.PeekRecord(rest, &rec):]
			if uint64(rec.Sequence) >= end {
				return
			}
			if !rec.IsGap() && !yield(time.UnixMilli(int64(rec.TimestampMs)), rec.Count()) {
				return
			}
		}
	}
}
