package bench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/report"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// briefConfig returns the shortest run of some rows, with this tree's mortard also as the base.
func briefConfig(t *testing.T, names ...string) *Config {
	t.Helper()
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Base, cfg.Dir, cfg.Out = binary, binary, t.TempDir(), t.TempDir()
	cfg.lockPath, cfg.FloorBytes = filepath.Join(t.TempDir(), "lock"), 1<<20
	cfg.MortardSettings = map[string]any{"journal_file_bytes": 4 << 20, "journal_max_files": 8}
	cfg.Rows, cfg.Rounds, cfg.Duration = names, 1, 20*time.Millisecond
	cfg.WarmupLimit, cfg.BacklogBytes, cfg.HeapMiB = time.Millisecond, 256<<10, 384
	return &cfg
}

func newTestArena(t *testing.T, cfg *Config) *arena {
	a := newArena(cfg, cfg.Dir, t.Output())
	t.Cleanup(func() { a.stopHostsExcept(nil) })
	return a
}

// checkRun runs cfg, and checks that every selected system has a result in each of its rows.
func checkRun(t *testing.T, cfg *Config) []results.Sample {
	t.Helper()
	samples, err := Run(t.Context(), cfg, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	list := results.Groups(samples)
	for _, st := range cfg.steps() {
		for _, system := range st.entrants {
			first := st.Compared()[0].Value
			if st.MeasuresLatency() {
				first = results.PMax // so short a turn may have too few samples for any percentile
			}
			if g := results.Find(list, st.Name, system); g == nil || g.Spread(first).Low <= 0 {
				t.Errorf("%s has no figure in %s", system, st.Name)
			}
		}
	}
	if left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	return samples
}

func TestSoakRun_MeasuresEveryKindOfLoad(t *testing.T) {
	testsize.Soak(t)
	cfg := briefConfig(t, "publish-100b-keyed", rows.SingleRow, rows.DeliveryRow(2000), rows.LargeBacklogRow,
		"publish-1k-far", "quiet-topic", "idle-memory", rows.PeakRow, "transactions-100")
	cfg.Systems = []string{systems.Floor, systems.Batch, systems.Mortard, systems.Franz, systems.Sendfile,
		systems.BaseBatch}
	for _, s := range checkRun(t, cfg) {
		if want := uint64(cfg.BacklogBytes / 1024); s.Row == rows.LargeBacklogRow && s.Messages%want != 0 {
			t.Errorf("%s read %d messages, which is no multiple of the backlog's %d", s.System, s.Messages, want)
		}
	}
}

// children counts this process's child processes.
func children() (n int) {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if parent, err := machine.ProcValue(file, "PPid:"); err == nil && parent == int64(os.Getpid()) {
			n++
		}
	}
	return n
}

func TestArena_ReportsABrokerThatDoesNotStartAndMeasuresTheOthers(t *testing.T) {
	cfg := briefConfig(t, rows.SingleRow)
	cfg.Base, cfg.Systems, cfg.Rounds = "/bin/false", []string{systems.Mortard, systems.Base}, 2
	samples, err := Run(t.Context(), cfg, t.Output())
	if err == nil || !strings.Contains(err.Error(), "single-1k, release") || len(samples) != 2 {
		t.Errorf("got %d samples and %v", len(samples), err)
	}
}

func summaryOf(t *testing.T, samples []results.Sample) string {
	t.Helper()
	var summary strings.Builder
	if err := report.WriteSummary(&summary, samples); err != nil {
		t.Fatal(err)
	}
	return summary.String()
}

func wantInText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, want := range parts {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
}

func TestRun_RecordsTheBusiestThreadOfARealBroker(t *testing.T) {
	cfg := briefConfig(t, rows.LargeRow)
	cfg.Systems, cfg.WarmupLimit, cfg.Base = []string{systems.Mortard}, 0, ""
	samples, err := Run(t.Context(), cfg, t.Output())
	if err != nil || len(samples) == 0 {
		t.Fatalf("%d samples: %v", len(samples), err)
	}
	for _, s := range samples {
		if s.ThreadSecondsPerMillion <= 0 || s.ThreadSecondsPerMillion > s.CPUSecondsPerMillion || s.Shards == 0 {
			t.Errorf("%d shards took %v s per million messages, and the busiest thread %v",
				s.Shards, s.CPUSecondsPerMillion, s.ThreadSecondsPerMillion)
		}
	}
	wantInText(t, summaryOf(t, samples), "The busiest thread")
}

func TestArena_ReplacesABrokerThatDied(t *testing.T) {
	cfg := briefConfig(t)
	cfg.Rows, cfg.Systems, cfg.WarmupLimit = []string{"publish-5000"}, []string{systems.Mortard}, 0
	a := newTestArena(t, cfg)
	healthy := cfg.steps()[0]
	dying := cfg.steps()[0]
	dying.Trial = func(ctx context.Context, e *rows.Entrant, _ *results.Sample) error {
		if err := syscall.Kill(e.Server.PIDs()[0], syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		<-ctx.Done()
		return ctx.Err()
	}
	a.runRow(t.Context(), dying)
	a.stopHostsExcept([]step{healthy})
	a.runRow(t.Context(), healthy)
	if len(a.samples) != 1 || errors.Join(a.errs...) == nil {
		t.Errorf("got %d samples and %v", len(a.samples), a.errs)
	}
}
