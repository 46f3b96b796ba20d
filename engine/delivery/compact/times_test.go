package compact

import (
	"math"
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

func TestTimeLookup_ReadsOnlyParcelsWhoseRowsLackTimes(t *testing.T) {
	for _, storesTimes := range []bool{false, true} {
		r := newRig(t, scaledLimits)
		r.store.cfg.MayStoreTimeBounds = func() bool { return storesTimes }
		publishedMs := r.now.Milliseconds()
		r.publish(1000, ascending)
		r.compact()
		r.restart()
		for _, wantReads := range []bool{!storesTimes, false} {
			r.read = 0
			for q := (wal.TimeLookup{AtLeastMs: math.MaxInt64, ScanTo: 1}); q.ScanTo <= 1000; {
				r.part.Read(&wal.ReadRequest{From: q.ScanTo, Times: &q, Done: func(*wal.ReadRequest) {}})
				r.settle()
				if q.Next != q.ScanTo || q.SkippedMs != publishedMs {
					t.Fatalf("got %+v, want to skip messages of the time %d", q, publishedMs)
				}
			}
			if (r.read > 0) != wantReads {
				t.Errorf("rows have times: %v, and a lookup read %d bytes", storesTimes, r.read)
			}
		}
	}
}
