package engine

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/shard"
)

// A sweep that frees nothing of the journal ends the hurry of write-outs, too, and publishers go on waiting.
func TestStoreLoop_HearsOfAFullJournalAfterEachSweep(t *testing.T) {
	t.Parallel()
	at := &cellarTime{}
	w := openCellar(t, t.TempDir(), at, newCellarDisk(1, at))
	defer mustClose(t, w.e)
	l := shard.Hooks(w.e.shards[0])
	for i := range 5 { // there is nothing to free but at first
		l.JournalFull()
		if !w.until(time.Second, l.Hurries) {
			t.Fatalf("the store has not heard that the journal is full, for the time %d", i+1)
		}
		if !w.until(time.Minute, func() bool { return !l.Hurries() }) {
			t.Fatal("no sweep ends")
		}
	}
}
