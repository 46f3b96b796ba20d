package bench

import (
	"io"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_JobsHaveRatesAndATimeToStart(t *testing.T) {
	testsize.Soak(t)
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.Duration, cfg.Warmup = []string{Jobs}, 1, 20*time.Millisecond, 0
	cfg.JournalFileBytes, cfg.JournalForAll = 4<<20, true
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 3 {
		t.Fatalf("%d samples, want 3: %v", len(samples), err)
	}
	for _, s := range samples {
		if s.MsgsPerSec <= 0 || (s.Latency != nil) != (s.Variant == steadyJobsVariant) {
			t.Errorf("%s: %v jobs a second, latency %v", s.Name(), s.MsgsPerSec, s.Latency)
		}
	}
}

func TestJobs_RunOnlyBesideWorkQueuesThatFlush(t *testing.T) {
	cfg := Config{Workloads: []string{Jobs}, Peers: []*Peer{
		{Name: "flushing", Nodes: 1, Durable: true, WorkQueues: true},
		{Name: "buffering", Nodes: 1, WorkQueues: true},
		{Name: "log", Nodes: 1, Durable: true},
	}}
	var got []string
	for _, c := range cfg.cases() {
		got = append(got, c.system)
	}
	if want := slices.Repeat([]string{mortardName, "flushing"}, 3); !slices.Equal(got, want) {
		t.Errorf("the systems are %v, want %v", got, want)
	}
}
