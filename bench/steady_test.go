package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

func TestSteps_SteadyRowsFitTheirTime(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Workloads = []string{Versus}
	if got := cfg.SteadyTime(); got != 0 {
		t.Errorf("the default run has steady rows for %v", got)
	}
	planned := func() (turns []string) {
		for _, st := range cfg.steps() {
			turns = append(turns, st.name+": "+strings.Join(st.entrants, " "))
		}
		return turns
	}
	cfg.Versus.Rows = SteadyRows()
	want := []string{"steady-4: mortard mortard-franz", "steady-1000: mortard mortard-franz",
		"steady-10000: mortard mortard-franz", "steady-deletion: mortard",
		"steady-cluster-4: mortard", "steady-cluster-1000: mortard", "steady-cluster-10000: mortard"}
	if got, took := planned(), cfg.SteadyTime(); !slices.Equal(got, want) || took < 20*time.Minute ||
		took > 25*time.Minute {
		t.Errorf("got %q in %v", got, took)
	}
	cfg.Release, cfg.Versus.Peers = "old", []string{kafkaSystem, kafkaFlushSystem}
	wantAll(t, strings.Join(planned(), "\n"), "steady-deletion: mortard release\n",
		"steady-10000: mortard release mortard-franz release-franz kafka-flush kafka\n")
	cfg.Versus.Systems = []string{franzSystem}
	wantAll(t, strings.Join(planned(), "\n"), "steady-cluster-10000: mortard-franz")
}

func TestSplitSeconds_AStallStaysInItsSecond(t *testing.T) {
	latencies := slices.Repeat([]time.Duration{time.Microsecond}, 3000)
	latencies[500] = 2 * time.Microsecond // one message is no p99
	for i := 1100; i < 1120; i++ {
		latencies[i] = 2 * time.Microsecond
	}
	var got []string
	for _, s := range splitSeconds(latencies, 1000) {
		got = append(got, fmt.Sprint(s.P99, s.Max))
	}
	if want := []string{"1 2", "2 2", "1 1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWorkByKind_HasOnlyWhatChanged(t *testing.T) {
	before := WorkByKind{"sweep": {1, 50}, "removal": {7, 70}, "checkpoint": {1, 5}}
	after := WorkByKind{"sweep": {1, 80}, "removal": {7, 70}, "checkpoint": {3, 6}}
	if got := fmt.Sprint(after.since(before)); got != "map[checkpoint:{2 1} sweep:{0 30}]" {
		t.Errorf("got %s", got)
	}
}

// steadyTurnOf returns a whole turn whose messages take so many ms, and five times as long during a sweep in
// second 30.
func steadyTurnOf(row, system string, ms time.Duration) Sample {
	h, outcome := newHist(), &SteadyOutcome{WorkCounted: system != kafkaSystem}
	for second := range int(steadyTurn / time.Second) {
		latency, work := ms*time.Millisecond, WorkByKind{"writeback": {1, 500}}
		if second == 30 {
			latency, work = 5*latency, WorkByKind{"sweep": {1, 200_000}}
		}
		for range steadyRate {
			record(h, int64(latency))
		}
		micros := float64(latency.Microseconds())
		outcome.Seconds = append(outcome.Seconds, SteadySecond{P99: micros, Max: micros, Work: work})
	}
	return Sample{Workload: Versus, Variant: row, System: system, Size: kib, Round: 1, Rate: steadyRate,
		Latency: poolableQuantiles(h), Steady: outcome, CPUSecondsPerMillion: 250,
		PerMessage: map[string]float64{roundsName: 1.02}}
}

const steadyPage = "<!-- begin steady -->\n<!-- end steady -->\n" +
	"<!-- begin steady-work -->\n<!-- end steady-work -->\n" +
	"<!-- begin delivery -->\nthe short run\n<!-- end delivery -->\n"

func TestUpdatePage_KeepsSteadyRatiosWithinARun(t *testing.T) {
	first := runAt(1, []Sample{steadyTurnOf("steady-4", mortardName, 1), steadyTurnOf("steady-10000", mortardName, 3)})
	second := runAt(2, []Sample{steadyTurnOf("steady-1000", mortardName, 2), steadyTurnOf("steady-4", kafkaSystem, 4)})
	first.Env.Command, second.Env.Command = "mortarbench --rows a", "mortarbench --rows b"
	path := tempPage(t, "perf.md", steadyPage)
	if err := UpdatePageFromRuns(path, first, second); err != nil {
		t.Fatal(err)
	}
	page := readText(t, path)
	t.Log(page)
	wantAll(t, section(page, "steady"), "(images/steady-mortard.svg)",
		"| MortarMQ | 4 partitions | 1.00 | 1.00 | 5.00 | 5.00 | 5.00 | - | - |\n"+
			"|  | 1,000 partitions | 2.00 | 2.00 | 10.0 | 10.0 | 10.0 | - | - |\n"+
			"|  | 10,000 partitions | 3.00 | 3.00 | 15.0 | 15.0 | 15.0 | 3.00 | 3.00 |\n",
		"make bench ARGS='--rows a'\nmake bench ARGS='--rows b'\n")
	wantAll(t, section(page, "steady-work"), "(images/steady-kafka.svg)",
		"| MortarMQ | 4 partitions | 250 | 1.02 | 119 | 1 | 0 | 0 | 0 |", "| - | - | - | - | - |")
	wantAll(t, section(page, "delivery"), "the short run")

	chart := func(name string) string { return readText(t, filepath.Join(filepath.Dir(path), "images", name)) }
	// Second 30 of 120 begins a quarter of the way from x=104 to x=740.
	wantAll(t, chart("steady-mortard.svg"), "10,000 partitions", "Sweeps", `stroke-width="11" points="263.0 `)
	if strings.Contains(chart("steady-kafka.svg"), "Sweeps") {
		t.Error("Kafka's chart has marks")
	}
}

func TestUpdatePage_RefusesSteadyRunsThatMislead(t *testing.T) {
	whole := runAt(1, []Sample{steadyTurnOf("steady-4", mortardName, 1)})
	for want, change := range map[string]func(*Environment, *SteadyOutcome){
		"only 60 s":              func(_ *Environment, o *SteadyOutcome) { o.Seconds = o.Seconds[:60] },
		"without --flush-probe":  func(_ *Environment, o *SteadyOutcome) { o.Seconds[0].ProbeFlush = 1 },
		"only 500 of 1000 MB":    func(_ *Environment, o *SteadyOutcome) { o.DeletedBytes = 500e6 },
		"different commits":      func(e *Environment, _ *SteadyOutcome) { e.Commit += "0" },
		"from different machine": func(e *Environment, _ *SteadyOutcome) { e.CPUs++ },
		"":                       func(*Environment, *SteadyOutcome) {},
	} {
		other := runAt(2, []Sample{steadyTurnOf("steady-deletion", mortardName, 1)})
		outcome := other.Samples[0].Steady
		outcome.ExpiredBytes, outcome.DeletedBytes = 1000e6, 990e6
		change(other.Env, outcome)
		path := tempPage(t, "perf.md", steadyPage)
		err := UpdatePageFromRuns(path, whole, other)
		refused := err != nil && readText(t, path) == steadyPage
		if refused != (want != "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestSteady_RecordsARealBrokerOnBothPorts(t *testing.T) {
	cfg := briefVersus(t, "steady-deletion")
	cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{mortardName, franzSystem}, 0
	cfg.Versus.FlushProbe = true
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	a.runRow(t.Context(), st, false)
	if len(a.samples) != 2 {
		t.Fatal(a.errs)
	}
	for _, s := range a.samples {
		o := s.Steady
		if s.Messages != 20 || !o.WorkCounted || len(o.Seconds) != 1 || min(o.worstP99(), o.Seconds[0].ProbeFlush) <= 0 {
			t.Errorf("%s: got %d messages and %+v", s.System, s.Messages, o)
		}
	}
	if err := WriteCharts(cfg.Out, a.samples); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(cfg.Out, "steady-mortard-franz.svg")); err != nil {
		t.Error(err)
	}
	wantAll(t, versusReport(groups(a.samples)).Text(), "beside a deletion", probeText, "MB by retention")
}

func TestSteady_SendsEachMessageToTheNextPartition(t *testing.T) {
	cfg := briefVersus(t, "steady-4")
	cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{mortardName, franzSystem}, 0
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.partitions = 11 // each gets one message at first, and two of the 22 in the lead-in and the turn
	st.trial = func(ctx context.Context, e *entrant, s *Sample) error {
		return e.withJob(ctx, func(job load.Job) error {
			var metrics bytes.Buffer
			err := errors.Join(e.measureTimedPart(ctx, s, job), e.host.daemons()[0].Fetch("/metrics", &metrics))
			third := regexp.MustCompile(`(?m)^mortarmq_partition_last_seq\{.*"` + job.Topic.Name + `".*\} 3$`)
			if got := len(third.FindAll(metrics.Bytes(), -1)); got != st.partitions {
				t.Errorf("%s: %d partitions have three messages", s.System, got)
			}
			return err
		})
	}
	a.runRow(t.Context(), st, false)
	if len(a.samples) != 2 {
		t.Fatal(a.errs)
	}
}
