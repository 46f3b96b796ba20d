//go:build interop

package bench

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_SpreadWorkloadOnRealBrokers(t *testing.T) {
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.Duration, cfg.Warmup, cfg.JournalFileBytes = []string{spreadName}, 1, 300*time.Millisecond, 0, 4<<20
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 4 {
		t.Fatalf("%d samples, want 4: %v", len(samples), err)
	}
	for _, g := range spreadGoals() {
		if ratio, ok := g.value(&medians{list: groups(samples)}); !ok || ratio <= 0 {
			t.Errorf("%s is not computed from these samples: %v, %v", g.what, ratio, ok)
		}
	}
}
