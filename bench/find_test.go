package bench

import (
	"io"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_FindWorkloadOnARealBroker(t *testing.T) {
	testsize.Soak(t)
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.CatchupMessages, cfg.JournalFileBytes = []string{"find"}, 1, 100, 4<<20
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 2 {
		t.Fatalf("%d samples, want 2: %v", len(samples), err)
	}
	for _, s := range samples {
		if s.Messages != 100*findTimes || s.Values[findMsKey] <= 0 {
			t.Errorf("%s published %d messages and measured %v", s.Name(), s.Messages, s.Values)
		}
	}
}
