package bench

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// briefVersus returns the shortest run of some rows, with this tree's mortard also as the earlier release.
func briefVersus(t *testing.T, rows ...string) *Config {
	t.Helper()
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Release, cfg.Dir, cfg.Out = binary, binary, t.TempDir(), t.TempDir()
	cfg.Workloads, cfg.lockPath = []string{Versus}, filepath.Join(t.TempDir(), "lock")
	cfg.JournalForAll, cfg.JournalFileBytes = true, 4<<20
	cfg.Versus = VersusConfig{Rows: rows, Rounds: 1, Duration: 20 * time.Millisecond, WarmupLimit: time.Millisecond,
		BacklogBytes: 256 << 10, HeapMiB: 384}
	return &cfg
}

// checkVersus runs cfg, and checks that every selected system has every metric of its rows.
func checkVersus(t *testing.T, cfg *Config) []Sample {
	t.Helper()
	samples, err := Run(t.Context(), cfg, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	list := groups(samples)
	for _, r := range versusRows() {
		for _, system := range slices.Concat(r.systems, r.others) {
			for _, m := range metrics() {
				if m.row != r.name || !slices.Contains(cfg.Versus.Rows, r.name) ||
					!slices.Contains(cfg.Versus.Systems, system) {
					continue
				}
				// So short a run may take less CPU time than the kernel's clock tick.
				if g := m.of(list, system); g == nil || g.spread(m.value).low <= 0 && !strings.Contains(m.label, "CPU") {
					t.Errorf("%s has no figure for %q", system, m.label)
				}
			}
		}
	}
	if left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	return samples
}

func TestVersus_MeasuresEveryKindOfLoad(t *testing.T) {
	cfg := briefVersus(t, keyedRow, singleRow, deliveryRow, largeBacklogRow, farPublishRow, quietRow, idleRow,
		transactionsRow)
	cfg.Versus.Systems = slices.DeleteFunc(VersusSystems(), isPeer)
	for _, s := range checkVersus(t, cfg) {
		if want := uint64(cfg.Versus.BacklogBytes / kib); s.Variant == largeBacklogRow && s.Messages%want != 0 {
			t.Errorf("%s read %d messages, which is no multiple of the backlog's %d", s.System, s.Messages, want)
		}
	}
}

func TestVersus_DefaultRunsMeasureEveryTarget(t *testing.T) {
	quick := DefaultConfig()
	quick.Quick()
	for _, v := range []VersusConfig{DefaultConfig().Versus, quick.Versus} {
		var samples []Sample
		for _, r := range versusRows() {
			for _, system := range slices.Concat(r.systems, r.others) {
				if slices.Contains(v.Rows, r.name) && slices.Contains(v.Systems, system) {
					q := &Quantiles{P50: 1, P99: 1}
					samples = append(samples, Sample{Workload: Versus, Variant: r.name, System: system,
						Size: kib, Round: 1,
						MsgsPerSec: 1, MBPerSec: 1, CPUSecondsPerMillion: 1, Latency: q, DeliverLatency: q,
						Values: map[string]float64{diskKey: 1, idleRSSKey: 1}})
				}
			}
		}
		for _, g := range append(versusGoals(), deployedGoals(nil)...) {
			if _, ok := g.spread(groups(samples)); !ok {
				t.Errorf("%q is not measured", g.what)
			}
		}
		var summary strings.Builder
		if err := WriteSummary(&summary, samples); err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(summary.String(), "\n")
		if len(lines) > 48 || slices.ContainsFunc(lines, func(line string) bool { return len(line) > 120 }) {
			t.Errorf("the summary exceeds 48 lines of 120 columns:\n%s", &summary)
		}
	}
}

func TestVersus_ReportsABrokerThatDoesNotStartAndMeasuresTheOthers(t *testing.T) {
	cfg := briefVersus(t, singleRow)
	cfg.Release, cfg.Versus.Systems, cfg.Versus.Rounds = "/bin/false", []string{mortardName, releaseName}, 2
	samples, err := Run(t.Context(), cfg, t.Output())
	if err == nil || !strings.Contains(err.Error(), "single-1k, release") || len(samples) != 2 {
		t.Errorf("got %d samples and %v", len(samples), err)
	}
}

func TestJudge_WaitsForRateMemoryAndCompilers(t *testing.T) {
	for _, tt := range []struct {
		name           string
		windows        int
		last           window
		steady, rested bool
	}{
		{"too few windows", 2, window{speed: 100, rss: 100}, false, false},
		{"unchanged", 3, window{speed: 104, rss: 101}, true, true},
		{"slower", 3, window{speed: 80, rss: 100}, true, true},
		{"a little faster", 3, window{speed: 108, rss: 100}, true, false},
		{"faster", 3, window{speed: 120, rss: 100}, false, false},
		{"memory grows", 3, window{speed: 100, rss: 110}, true, false},
		{"compiling", 3, window{speed: 100, rss: 100, compiling: 0.3}, true, false},
	} {
		windows := slices.Repeat([]window{{speed: 100, rss: 100}}, 3)
		windows = append(windows, slices.Repeat([]window{tt.last}, tt.windows)...)
		if steady, rested := judge(windows); steady != tt.steady || rested != tt.rested {
			t.Errorf("%s: steady %v, rested %v", tt.name, steady, rested)
		}
	}
}

func TestRunner_LatencyRunsKeepTheDefaultJournal(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Compare()
	for _, workload := range []string{"publish", "publish-sync", "end-to-end", Versus} {
		want := workload == "publish"
		if _, set := (&runner{cfg: &cfg, workload: workload}).config()["journal_max_files"]; set != want {
			t.Errorf("%s: the journal's size is set: %v", workload, set)
		}
	}
}
