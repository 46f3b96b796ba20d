package bench

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_CompactionOnARealBroker(t *testing.T) {
	testsize.Soak(t)
	t.Parallel()
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.Duration, cfg.Warmup = []string{compactionName}, 1, 20*time.Millisecond, 0
	cfg.CatchupMessages, cfg.JournalFileBytes, cfg.JournalMultiple = 3000, 4<<20, 0.1
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 1 {
		t.Fatalf("%d samples, want 1: %v", len(samples), err)
	}
	if ratio := samples[0].Values[diskRatioKey]; ratio <= 0 || ratio > 1 {
		t.Errorf("%s is %v", diskRatioKey, ratio)
	}
}
