package coord

import (
	"errors"
	"testing"
)

// The state of a journal that is being resynced is older than its files, so it is neither sent nor saved. That of other
// journals still is, so that two nodes can each resync one journal from the other.
func TestSnapshots_AreRefusedOfAJournalThatIsBeingFilled(t *testing.T) {
	for _, filled := range []int{0, 1} {
		a, store := newBroadcastBench(t), &stubStore{}
		a.do(a.client(), declareGroup("t", "g", "", 0))
		c := New(Options{Standby: true}, a.log, store, func(uint16, uint16) int { return 0 }, 2)
		for journal := range 2 {
			if err := c.ReplayLedger(journal, &a.ledger[0]); err != nil {
				t.Fatal(err)
			}
			if _, err := c.takeSnapshots(journal); err != nil {
				t.Fatalf("of journal %d: %v", journal, err)
			}
		}
		c.Silence(filled)
		c.Turn()
		if _, err := c.takeSnapshots(filled); !errors.Is(err, errNoSnapshots) {
			t.Errorf("of journal %d, which is being filled: %v", filled, err)
		}
		if _, err := c.takeSnapshots(1 - filled); err != nil {
			t.Errorf("of journal %d, while journal %d is being filled: %v", 1-filled, filled, err)
		}
		served := c.becomeLeader(1)
		if !errors.Is(served, errResyncing) {
			t.Errorf("it leads: %v", served)
		}
		c.metaLog.recordsSinceSnapshot = c.opts.MetadataSnapshotRecords
		c.metaLog.snapshotIfDue()
		c.End()
		if n := len(store.snapshots); n != 1+filled {
			t.Errorf("%d snapshots are written while journal %d is being filled", n, filled)
		}
	}
}
