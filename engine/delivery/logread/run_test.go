package logread

import (
	"math/rand/v2"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

func batchOf(first wal.Sequence, count, size int, codec batch.Codec) wal.Record {
	var b batch.Builder
	for i := range count {
		b.Add(&batch.Message{Value: make([]byte, size), TimeMs: int64(first) + int64(i)})
	}
	return wal.Record{Sequence: first, Flags: wal.FlagBatch, Value: b.Finish(nil, codec)}
}

// Lookups out of order, as for retries, leave one mark per stride instead of walking the whole run each time.
func TestRun_FindsEveryMessage(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		r, records := recordRun{first: 1}, 1+rng.IntN(500)
		var offsets []int // by sequence - 1
		for range records {
			rec := wal.Record{Sequence: r.last + 1, Value: make([]byte, rng.IntN(20))}
			if rng.IntN(4) == 0 {
				rec = batchOf(rec.Sequence, 1+rng.IntN(100), 1, batch.None)
			}
			off := len(r.data)
			r.data = append(r.data, make([]byte, wal.RecordSize(0, len(rec.Value)))...)
			wal.PutRecord(r.data[off:], &rec)
			for ; r.last < rec.Last(); r.last++ {
				offsets = append(offsets, off)
			}
		}
		var at recordPosition
		var hit Hit
		for range 200 {
			i := rng.IntN(len(offsets))
			r.find(&at, wal.Sequence(i+1), &hit)
			if len(r.data)-len(hit.Data) != offsets[i] {
				t.Fatalf("message %d is at %d, found at %d", i+1, offsets[i], len(r.data)-len(hit.Data))
			}
		}
		r.positionBefore(r.last)
		if len(r.sampledPositions) != (records-1)/recordsPerIndexEntry {
			t.Fatalf("%d marks for %d records", len(r.sampledPositions), records)
		}
	}
}

func TestExpander_StaysWithinItsBounds(t *testing.T) {
	var x BatchExpander
	var p Partition
	var m Message
	for first := wal.Sequence(1); first < 400; first += 10 {
		rec := batchOf(first, 10, 100<<10, batch.Snappy)
		if err := x.ReadMessage(&p, &rec, first+7, &m); err != nil || m.TimeMs != int64(first+7) || m.AliasesRecord {
			t.Fatalf("message %d: time %d, %v", first+7, m.TimeMs, err)
		}
		if work := x.TakeExpandedBytes(); work != x.lastUsed.header.RawLen {
			t.Fatalf("%d bytes of work for one batch", work)
		}
		if x.cachedBytes > maxExpandedBytes+x.lastUsed.size() || len(x.cache) != x.evictionOrder.Len() {
			t.Fatalf("%d bytes in %d batches", x.cachedBytes, len(x.cache))
		}
	}
}
