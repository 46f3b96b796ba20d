package report

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// steadyTurnOf returns a whole turn whose messages take so many ms, and five times as long during a sweep in
// second 30.
func steadyTurnOf(row, system string, ms time.Duration) results.Sample {
	h, outcome := load.NewHistogram(), &results.SteadyOutcome{WorkCounted: system != systems.Kafka}
	for second := range int(rows.SteadyTurn / time.Second) {
		latency, work := ms*time.Millisecond, results.WorkByKind{"writeback": {Count: 1, DiskMicros: 500}}
		if second == 30 {
			latency, work = 5*latency, results.WorkByKind{"sweep": {Count: 1, DiskMicros: 200_000}}
		}
		for range 1000 {
			load.Record(h, latency)
		}
		micros := float64(latency.Microseconds())
		outcome.Seconds = append(outcome.Seconds, results.SteadySecond{P99: micros, Max: micros, Work: work})
	}
	return results.Sample{Row: row, System: system, Size: 1024, Round: 1, Rate: 1000,
		Latency: results.PoolableQuantiles(h), Steady: outcome, CPUSecondsPerMillion: 250,
		PerMessage: map[string]float64{host.RoundsName: 1.02}}
}

const steadyPage = "<!-- begin steady -->\n<!-- end steady -->\n" +
	"<!-- begin steady-work -->\n<!-- end steady-work -->\n" +
	"<!-- begin delivery -->\nthe short run\n<!-- end delivery -->\n"

func TestUpdatePage_KeepsSteadyRatiosWithinARun(t *testing.T) {
	first := runAt(1, []results.Sample{steadyTurnOf("steady-4", systems.Mortard, 1),
		steadyTurnOf("steady-10000", systems.Mortard, 3)})
	second := runAt(2, []results.Sample{steadyTurnOf("steady-1000", systems.Mortard, 2),
		steadyTurnOf("steady-4", systems.Kafka, 4)})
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
	whole := runAt(1, []results.Sample{steadyTurnOf("steady-4", systems.Mortard, 1)})
	for want, change := range map[string]func(*results.Environment, *results.SteadyOutcome){
		"only 60 s":              func(_ *results.Environment, o *results.SteadyOutcome) { o.Seconds = o.Seconds[:60] },
		"without --flush-probe":  func(_ *results.Environment, o *results.SteadyOutcome) { o.Seconds[0].ProbeFlush = 1 },
		"only 500 of 1000 MB":    func(_ *results.Environment, o *results.SteadyOutcome) { o.DeletedBytes = 500e6 },
		"different commits":      func(e *results.Environment, _ *results.SteadyOutcome) { e.Commit += "0" },
		"from different machine": func(e *results.Environment, _ *results.SteadyOutcome) { e.CPUs++ },
		"":                       func(*results.Environment, *results.SteadyOutcome) {},
	} {
		other := runAt(2, []results.Sample{steadyTurnOf("steady-deletion", systems.Mortard, 1)})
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
