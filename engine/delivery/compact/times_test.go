package compact

import (
	"math"
	"testing"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// removeTimeBounds gives the parcels' rows the format from below feature level 6.
func (r *rig) removeTimeBounds() {
	var w port.Write
	for key, value := range r.Table(parcelTable).All() {
		pc, _ := decodeParcel([]byte(key), value)
		pc.rowHasTimeBound = false
		w.Changes.Put(parcelTable, pc.rowKey(), pc.rowValue())
	}
	if err := r.book.Apply(w.Changes.Bytes(), 0, new(ledger.Effects)); err != nil {
		r.t.Fatal(err)
	}
}

func TestTimeLookup_ReadsOnlyParcelsWhoseRowsLackTimes(t *testing.T) {
	for _, storesTimes := range []bool{false, true} {
		r := newRig(t, scaledLimits)
		publishedMs := r.now.Milliseconds()
		r.publish(1000, ascending)
		r.compact()
		if !storesTimes {
			r.removeTimeBounds()
		}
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
