package bench

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestSoakNeighbors_RunInOtherProcessesThatEndWithTheTurn(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "neighbors-4-consumer")
	cfg.Base, cfg.WarmupLimit = "", 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Trial = rows.Neighbors{Producers: 1, Consumer: true}.Trial
	before := children()
	a.runRow(t.Context(), st)
	if left := children() - before - len(a.hosts); len(a.samples) != 2 || left > 0 {
		t.Fatalf("got %d samples and %v, and %d clients still run", len(a.samples), a.errs, left)
	}
	for _, s := range a.samples { // so short a turn may see no response to a bulk client
		_, wrote := s.Values[rows.BulkWriteKey]
		_, read := s.Values[rows.BulkReadKey]
		if s.Messages != rows.QuietJob.Messages(st.length) || results.P50(&s) <= 0 || !wrote || !read {
			t.Errorf("%s: %d messages: %s", s.System, s.Messages, s.Brief())
		}
	}
}

func TestSoakDeletion_ReportsLatencyAndTheTimeOfRemoval(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "beside-deletion")
	cfg.Base, cfg.WarmupLimit = "", 0
	if s := checkRun(t, cfg)[0]; s.Values[rows.RemovalKey] <= 0 {
		t.Errorf("no time of removal: %s", s.Brief())
	}
}

func TestSoakFarCluster_CommitsTakeTheRoundTrip(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "cluster-1k-far")
	cfg.Systems, cfg.WarmupLimit = []string{systems.Mortard}, 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Job.Kind, st.PeerRoundTrip = load.Single, 20*time.Millisecond
	a.runRow(t.Context(), st)
	if len(a.samples) != 1 {
		t.Fatal(a.errs)
	}
	if got := results.P50(&a.samples[0]); got < float64(st.PeerRoundTrip.Microseconds()) {
		t.Errorf("a publish took %.0f µs", got)
	}
}
