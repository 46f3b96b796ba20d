package record

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

func TestEncoder_AnnouncesALargeExpansionAndKeepsNoneOfIt(t *testing.T) {
	var b batch.Builder
	b.AddPlain(nil, make([]byte, 2*largeExpansionBytes))
	value := b.Finish(nil, batch.Zstd)
	var e Encoder
	records := stored(1, value)
	if n := e.ExpandedLen(records); n != 0 {
		t.Errorf("a batch that is sent as stored expands to %d bytes", n)
	}
	wal.PutRecord(records, &wal.Record{Sequence: 1, Flags: wal.FlagBatch, DelayMs: 1, Value: value})
	var out Batches
	if _, err := e.Append(&out, records, 1, 0, true); err != nil {
		t.Fatal(err)
	}
	if announced := e.ExpandedLen(records); out.Len() < 2*largeExpansionBytes || out.Len() > announced {
		t.Errorf("a delayed batch has %d bytes, and %d were announced", out.Len(), announced)
	}
	if _, body := e.builder.Body(); cap(body)+cap(e.inflateScratch) > largeExpansionBytes {
		t.Errorf("the encoder keeps %d and %d bytes", cap(body), cap(e.inflateScratch))
	}
}
