package engine_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
)

// A sweep that frees no journal space also ends urgent writeback, while publishers are still waiting.
func TestStoreLoop_IsNotifiedOfAFullJournalAfterEachSweep(t *testing.T) {
	t.Parallel()
	at := &enginetest.SimClock{}
	w := openStepped(t, t.TempDir(), at, newSimDisk(1, at))
	defer enginetest.MustClose(t, w.e)
	l := shard.Hooks(w.e.Control().Shards[0])
	for i := range 5 { // there is nothing to free but at first
		l.ReportJournalFull()
		if !w.runUntil(time.Second, l.WritebackIsUrgent) {
			t.Fatalf("the store has not heard that the journal is full, for the time %d", i+1)
		}
		if !w.runUntil(time.Minute, func() bool { return !l.WritebackIsUrgent() }) {
			t.Fatal("no sweep ends")
		}
	}
}
