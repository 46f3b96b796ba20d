package bench

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSoakRun_TransactionsOnARealBroker(t *testing.T) {
	testsize.Soak(t)
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads, cfg.Rounds, cfg.Duration, cfg.Warmup = []string{"transactions"}, 1, 20*time.Millisecond, 0
	cfg.JournalFileBytes, cfg.JournalMultiple = 4<<20, 0.1
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 2 {
		t.Fatalf("%d samples, want 2: %v", len(samples), err)
	}
	if s := samples[1]; s.Messages < pipelineWindow || s.PerMessage[journalBytesName] < 2*txSize {
		t.Errorf("%d transactions with %.0f journal bytes each; every one is written twice", s.Messages, s.PerMessage[journalBytesName])
	}
}
