package bench

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func briefFaults(t *testing.T, rows ...string) *Config {
	t.Helper()
	cfg := briefVersus(t, rows...)
	cfg.Release, cfg.Versus.WarmupLimit, cfg.Versus.testDiskMiB = "", 0, 128
	return cfg
}

func TestFaults_AKilledLeaderIsReplacedAndEachMessageCountsOnce(t *testing.T) {
	cfg := briefFaults(t, "fault-leader-kill")
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.fault.length = 0
	a.runRow(t.Context(), st, false)
	if len(a.samples) != 2 {
		t.Fatalf("got %d samples and %v", len(a.samples), a.errs)
	}
	want := st.job.Messages(faultDelay + recoveryTime)
	for _, s := range a.samples {
		if f := s.Fault; s.Messages != want || f.Count != 1 || !f.LeaderChanged || f.Baseline.Fault.Count != 0 {
			t.Errorf("%s: %d of %d messages, and %+v", s.System, s.Messages, want, f)
		}
	}
}

func TestFaults_AnInterruptedFaultLeavesNothingBehind(t *testing.T) {
	for name, isActive := range map[string]func(h *host, node int) bool{
		"fault-leader-pause": func(h *host, node int) bool { return isPaused(h.cluster().Brokers()[node]) },
		"fault-leader-device": func(h *host, node int) bool {
			return h.mortard.byID[node].Probe(func(ok bool, _ string) bool { return !ok }) == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, before := briefFaults(t, name), children()
			a, st := newTestArena(t, cfg), cfg.steps()[0]
			if err := st.checkSupported(); err != nil {
				t.Skip(err)
			}
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			st.fault.length = time.Minute
			st.trial = func(ctx context.Context, e *entrant, s *Sample) error {
				ended := make(chan error, 1)
				go func() { ended <- withAndWithoutFault(ctx, e, s) }()
				await.True(t, "a node has the fault", func() bool {
					return slices.ContainsFunc([]int{0, 1, 2}, func(node int) bool { return isActive(e.host, node) })
				})
				interrupt()
				return <-ended
			}
			a.runRow(ctx, st, false)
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
	if err := checkDiskStalls(); err != nil {
		t.Skip(err)
	}
	cfg := briefFaults(t, FaultRows()...)
	cfg.Versus.Duration, cfg.Versus.testDiskMiB = time.Second, 0
	checkVersus(t, cfg)
}

func TestFaults_UnsupportedRowsAreNamedAndLeftOut(t *testing.T) {
	defer func(check func() error) { checkDiskStalls = check }(checkDiskStalls)
	checkDiskStalls = func() error { return errors.New("needs root") }
	cfg := briefFaults(t, "fault-leader-device", "fault-leader-kill")
	if got := ReadEnvironment(cfg).Skipped; !slices.Equal(got, []string{"fault-leader-device: needs root"}) {
		t.Errorf("left out: %q", got)
	}
	cfg.Versus.Rows = cfg.Versus.Rows[:1]
	if samples, err := Run(t.Context(), cfg, t.Output()); err != nil || len(samples) > 0 {
		t.Errorf("got %d samples and %v", len(samples), err)
	}
}

// faultTurns returns turns with a baseline of 2 ms, as they are read from a file of results.
func faultTurns(t *testing.T, system string, rounds int, latency time.Duration, outcome FaultOutcome) []Sample {
	t.Helper()
	constant := func(d time.Duration) *Quantiles {
		h := newHist()
		h.RecordValues(int64(d), 600)
		return poolableQuantiles(h)
	}
	outcome.Baseline = &Sample{Latency: constant(2 * time.Millisecond), Fault: &FaultOutcome{}}
	turn := Sample{Workload: Versus, Variant: FaultRows()[0], System: system, Latency: constant(latency), Fault: &outcome}
	var file bytes.Buffer
	writeErr := WriteJSONLines(&file, &Environment{}, slices.Repeat([]Sample{turn}, rounds))
	_, samples, err := ReadJSONLines(&file)
	if err := errors.Join(writeErr, err); err != nil {
		t.Fatal(err)
	}
	return samples
}

const faultsPage = "<!-- begin faults -->\n<!-- end faults -->\n"

func TestUpdatePage_ShowsRatiosLossesAndLeaderChangesUnderFaults(t *testing.T) {
	samples := slices.Concat(
		faultTurns(t, mortardName, 3, 3*time.Millisecond, FaultOutcome{Confirmed: 2}),
		faultTurns(t, franzSystem, 3, 40*time.Millisecond, FaultOutcome{Confirmed: 2, LeaderChanged: true}),
		faultTurns(t, kafkaSystem, 3, 4*time.Millisecond, FaultOutcome{}))
	page := updated(t, "perf.md", faultsPage, samples)
	wantAll(t, strings.Join(strings.Fields(page), " "), "| 2.00 | 3.00 | 1.50 | 3.00 | |",
		"| 20.0 | 40.0 | worse than Kafka, new leader in 3 of 3 |", "| 4.00 | no write waited |")
	if tables := versusReport(groups(samples)).Tables; len(tables) != 1 {
		t.Errorf("the turns appear in %d tables", len(tables))
	}
}

func TestUpdatePage_RefusesAShortenedRunOfFaults(t *testing.T) {
	samples := faultTurns(t, mortardName, 2, time.Millisecond, FaultOutcome{Confirmed: 2})
	err := UpdatePage(tempPage(t, "perf.md", faultsPage), &Environment{}, samples)
	if err == nil || !strings.Contains(err.Error(), "mortard has only 2 turns") {
		t.Errorf("got %v", err)
	}
}
