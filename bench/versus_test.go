package bench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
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
	cfg.JournalForAll, cfg.JournalFileBytes, cfg.limitFileBytes = true, 4<<20, 1<<20
	cfg.Versus = VersusConfig{Rows: rows, Rounds: 1, Duration: 20 * time.Millisecond, WarmupLimit: time.Millisecond,
		BacklogBytes: 256 << 10, HeapMiB: 384}
	return &cfg
}

func newTestArena(t *testing.T, cfg *Config) *arena {
	a := &arena{r: &runner{cfg: cfg, dir: cfg.Dir, log: t.Output()}, hosts: map[hostKey]*host{},
		broken: map[hostKey]bool{}}
	t.Cleanup(func() { a.stopHostsExcept(nil) })
	return a
}

// checkVersus runs cfg, and checks that every selected system has a result in each of its rows.
func checkVersus(t *testing.T, cfg *Config) []Sample {
	t.Helper()
	samples, err := Run(t.Context(), cfg, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	list := groups(samples)
	for _, st := range cfg.steps() {
		for _, system := range st.entrants {
			first := st.compared()[0].value
			if st.measuresLatency() {
				first = pMax // so short a turn may have too few samples for any percentile
			} else if st.name == quietRow {
				first = deliverP99
			}
			if g := find(list, Versus, st.name, system, 0); g == nil || g.spread(first).low <= 0 {
				t.Errorf("%s has no figure in %s", system, st.name)
			}
		}
	}
	if left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	return samples
}

func TestSoakVersus_MeasuresEveryKindOfLoad(t *testing.T) {
	testsize.Soak(t)
	cfg := briefVersus(t, keyedRow, singleRow, deliveryRow(2000), largeBacklogRow, farPublishRow, quietRow,
		idleRow, peakRow, transactionsRow)
	cfg.Versus.Systems = []string{floorName, batchSystem, mortardName, franzSystem, sendfileSystem, releaseBatchSystem}
	for _, s := range checkVersus(t, cfg) {
		if want := uint64(cfg.Versus.BacklogBytes / kib); s.Variant == largeBacklogRow && s.Messages%want != 0 {
			t.Errorf("%s read %d messages, which is no multiple of the backlog's %d", s.System, s.Messages, want)
		}
	}
}

// A generator that waited for the broker would record one slow message, not every one that was due meanwhile.
func TestVersus_AStallAppearsInTheTail(t *testing.T) {
	const length = 50 * time.Millisecond
	cfg := briefVersus(t, deliveryRow(2000))
	cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{floorName, mortardName}, 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.trial = func(ctx context.Context, e *entrant, s *Sample) error {
		return e.withJob(ctx, func(job load.Job) error {
			job.Duration, job.Meter = 10*length, func(timed func() error) error {
				defer stall(e.host.pids()[0], 4*length, length)() // by then the schedule has begun
				return timed()
			}
			job.Group = "g"
			res, err := e.client.Run(ctx, job, new(atomic.Uint64))
			s.setResult(res)
			return err
		})
	}
	a.runRow(t.Context(), st, false)
	points := pointsOf(latencyLines(groups(a.samples)))
	t.Log(benchreport.LatencyTable(points).Text())
	if len(points) != 3 {
		t.Fatalf("got %d latencies and %v", len(points), a.errs)
	}
	for _, p := range points { // a tenth of the messages were due during the stall
		if p.At(99) < 0.5*float64(length.Microseconds()) {
			t.Errorf("%s, %s: p99 is %.0f µs", p.System, p.Until, p.At(99))
		}
	}
}

func TestRun_LeavesNothingBehindWhenInterrupted(t *testing.T) {
	cfg := briefVersus(t, largeRow, singleRow)
	cfg.Versus.WarmupLimit, cfg.Release = 0, ""
	ctx, interrupt := context.WithCancel(t.Context())
	cfg.Checkpoint = func([]Sample) { interrupt() }
	before := children()
	samples, err := Run(ctx, cfg, t.Output())
	left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*"))
	if !errors.Is(err, context.Canceled) || len(samples) != 2 || len(left) > 0 || children() > before {
		t.Errorf("got %d samples, %v, the files %v and %d processes", len(samples), err, left, children()-before)
	}
}

// children counts this process's child processes.
func children() (n int) {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if parent, err := procValue(file, "PPid:"); err == nil && parent == int64(os.Getpid()) {
			n++
		}
	}
	return n
}

func TestWatchFreeSpace_EndsTheRunBeforeTheDiskIsFull(t *testing.T) {
	var checks atomic.Int64
	ctx, stop := watchFreeSpace(t.Context(), "/data", func(string) (int64, error) {
		return reserveBytes + 2 - checks.Add(1), nil
	})
	defer stop()
	<-ctx.Done()
	wantAll(t, context.Cause(ctx).Error(), "nearly full: /data had 511 MiB left", "DIR=")
}

func TestSteps_FollowThePlanOfTheComparison(t *testing.T) {
	for _, tt := range []struct {
		name    string
		set     func(*Config)
		want    string // the systems of publish-1k
		seconds float64
	}{
		{"default", func(*Config) {}, "floor mortard-batch", 150},
		{"base", func(c *Config) { c.Release = "old" },
			"floor mortard-batch release-batch mortard-franz release-franz", 260},
		{"Kafka", func(c *Config) { c.Versus.Peers = []string{kafkaSystem, kafkaFlushSystem} },
			"floor mortard-batch mortard-franz kafka kafka-flush", 330},
		{"quick", (*Config).Quick, "floor mortard-batch", 30},
		{"by name", func(c *Config) { c.Versus.Rows, c.Versus.Systems = []string{largeRow}, []string{mortardName} },
			"mortard", 6},
	} {
		cfg := DefaultConfig()
		cfg.Workloads = []string{Versus}
		tt.set(&cfg)
		steps, seconds := cfg.steps(), 0.0
		for _, st := range steps {
			if st.name != shardsRow { // it depends on the machine
				seconds += st.length.Seconds() * float64(st.rounds*len(st.entrants))
			}
		}
		if got := strings.Join(steps[0].entrants, " "); got != tt.want || seconds > tt.seconds {
			t.Errorf("%s: publish-1k has %s, and all turns take %.0f s", tt.name, got, seconds)
		}
	}
	if few, many := overviewPlan(2)[shardsRow], overviewPlan(8)[shardsRow]; few.rounds > 0 || len(many.entrants) != 3 {
		t.Errorf("two CPUs try %v, and eight %v", few.entrants, many.entrants)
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
