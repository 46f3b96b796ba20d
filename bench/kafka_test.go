package bench

import (
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_KafkaWorkloadMeasuresEveryGoal(t *testing.T) {
	testsize.Soak(t)
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads = []string{kafkaWorkload}
	cfg.Rounds, cfg.Duration, cfg.Warmup, cfg.CatchupMessages = 1, 20*time.Millisecond, 0, 1000
	cfg.JournalFileBytes, cfg.JournalMultiple = 4<<20, 0.1
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 8 {
		t.Fatalf("%d samples, want 8: %v", len(samples), err)
	}
	table := measuredGoals(groups(samples), kafkaGoals())
	for _, g := range kafkaGoals() {
		if !strings.Contains(table, g.what) {
			t.Errorf("%q was not measured:\n%s", g.what, table)
		}
	}
}
