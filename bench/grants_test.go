package bench

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_GrantsWorkloadOnARealBroker(t *testing.T) {
	testsize.Soak(t)
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.Duration, cfg.Warmup = []string{"grants"}, 1, 20*time.Millisecond, 0
	cfg.JournalFileBytes, cfg.JournalMultiple = 4<<20, 0.01
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 3 {
		t.Fatalf("%d samples, want 3: %v", len(samples), err)
	}
	for _, s := range samples {
		if s.Messages == 0 || s.Retried != 0 {
			t.Errorf("%s: %d messages, %d retried", s.Name(), s.Messages, s.Retried)
		}
	}
	if ratio, ok := grantGoals()[0].value(&medians{list: groups(samples)}); !ok || ratio <= 0 {
		t.Errorf("the goal is not computed from these samples: %v, %v", ratio, ok)
	}
}
