package bench

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func briefFaults(t *testing.T, names ...string) *Config {
	t.Helper()
	cfg := briefConfig(t, names...)
	cfg.Base, cfg.WarmupLimit, cfg.DiskMiB = "", 0, 128
	return cfg
}

func TestFaults_AKilledLeaderIsReplacedAndEachMessageCountsOnce(t *testing.T) {
	cfg := briefFaults(t, "fault-leader-kill")
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.Fault.Length = 0
	a.runRow(t.Context(), st)
	if len(a.samples) != 2 {
		t.Fatalf("got %d samples and %v", len(a.samples), a.errs)
	}
	want := st.Job.Messages(1100 * time.Millisecond) // the time before the fault, and that for the recovery
	for _, s := range a.samples {
		if f := s.Fault; s.Messages != want || f.Count != 1 || !f.LeaderChanged || f.Baseline.Fault.Count != 0 {
			t.Errorf("%s: %d of %d messages, and %+v", s.System, s.Messages, want, f)
		}
	}
}

func TestFaults_AnInterruptedFaultLeavesNothingBehind(t *testing.T) {
	for name, isActive := range map[string]func(h *rows.Server, node int) bool{
		"fault-leader-pause": func(h *rows.Server, node int) bool { return machine.IsPaused(h.Cluster().Brokers()[node]) },
		"fault-leader-device": func(h *rows.Server, node int) bool {
			return h.Nodes[node].Probe(func(ok bool, _ string) bool { return !ok }) == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, before := briefFaults(t, name), children()
			a, st := newTestArena(t, cfg), cfg.steps()[0]
			if err := st.CheckSupported(); err != nil {
				t.Skip(err)
			}
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			st.Fault.Length = time.Minute
			trial := st.Trial
			st.Trial = func(ctx context.Context, e *rows.Entrant, s *results.Sample) error {
				ended := make(chan error, 1)
				go func() { ended <- trial(ctx, e, s) }()
				await.True(t, "a node has the fault", func() bool {
					return slices.ContainsFunc([]int{0, 1, 2}, func(node int) bool { return isActive(e.Server, node) })
				})
				interrupt()
				return <-ended
			}
			a.runRow(ctx, st)
			a.stopHostsExcept(nil)
			left, err := os.ReadDir(cfg.Dir) // a mount would keep its directory
			err = errors.Join(err, errors.Join(a.errs...))
			if err != nil || len(a.samples) > 0 || len(left) > 0 || children() > before {
				t.Errorf("got %v, %d samples, the files %v and %d processes", err, len(a.samples), left, children()-before)
			}
		})
	}
}

func TestSoakFaults_MeasuresEveryRow(t *testing.T) {
	testsize.Soak(t)
	if err := host.CheckDiskStalls(); err != nil {
		t.Skip(err)
	}
	isFailover := func(name string) bool { return slices.Contains(rows.InSet(rows.FailoverSet), name) }
	cfg := briefFaults(t, slices.DeleteFunc(rows.InSet(rows.FaultsSet), isFailover)...)
	cfg.Duration, cfg.DiskMiB = time.Second, 0
	checkRun(t, cfg)
}

func TestFaults_UnsupportedRowsAreNamedAndLeftOut(t *testing.T) {
	defer func(check func() error) { host.CheckDiskStalls = check }(host.CheckDiskStalls)
	host.CheckDiskStalls = func() error { return errors.New("needs root") }
	cfg := briefFaults(t, "fault-leader-device", "fault-leader-kill")
	if got := ReadEnvironment(cfg).Skipped; !slices.Equal(got, []string{"fault-leader-device: needs root"}) {
		t.Errorf("left out: %q", got)
	}
	cfg.Rows = cfg.Rows[:1]
	if samples, err := Run(t.Context(), cfg, t.Output()); err != nil || len(samples) > 0 {
		t.Errorf("got %d samples and %v", len(samples), err)
	}
}
