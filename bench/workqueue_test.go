package bench

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_WorkQueueHandlesEveryJobOnce(t *testing.T) {
	testsize.Soak(t)
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.CatchupMessages = []string{workQueueName}, 1, 2000
	cfg.JournalFileBytes, cfg.JournalMultiple = 4<<20, 0.1
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 7 {
		t.Fatalf("%d samples, want 7: %v", len(samples), err)
	}
	for _, s := range samples {
		variant := strings.TrimSuffix(strings.TrimSuffix(s.Variant, keysSuffix), keyOrderSuffix)
		if want := map[string]uint64{slowVariant: slowJobs, defaultCreditVariant: 200, flatOutVariant: 2000}[variant]; s.Messages != want {
			t.Errorf("%s counted %d messages, want %d", s.Name(), s.Messages, want)
		}
	}
}
