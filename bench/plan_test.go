package bench

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestSteps_FollowThePlanOfTheComparison(t *testing.T) {
	for _, tt := range []struct {
		name    string
		set     func(*Config)
		want    string // the systems of publish-1k
		seconds float64
	}{
		{"default", func(*Config) {}, "floor mortard-batch", 150},
		{"base", func(c *Config) { c.Base = "old" },
			"floor mortard-batch release-batch mortard-franz release-franz", 260},
		{"Kafka", func(c *Config) { c.Peers = []string{systems.Kafka, systems.KafkaFlush} },
			"floor mortard-batch mortard-franz kafka kafka-flush", 330},
		{"quick", (*Config).Quick, "floor mortard-batch", 30},
		{"by name", func(c *Config) { c.Rows, c.Systems = []string{rows.LargeRow}, []string{systems.Mortard} },
			"mortard", 6},
	} {
		cfg := DefaultConfig()
		tt.set(&cfg)
		steps, seconds := cfg.steps(), 0.0
		for _, st := range steps {
			if st.Name != rows.ShardsRow { // it depends on the machine
				seconds += st.length.Seconds() * float64(st.rounds*len(st.entrants))
			}
		}
		if got := strings.Join(steps[0].entrants, " "); got != tt.want || seconds > tt.seconds {
			t.Errorf("%s: publish-1k has %s, and all turns take %.0f s", tt.name, got, seconds)
		}
	}
	few, many := overviewPlan(2)[rows.ShardsRow], overviewPlan(8)[rows.ShardsRow]
	if few.rounds > 0 || len(many.entrants) != 3 {
		t.Errorf("two CPUs try %v, and eight %v", few.entrants, many.entrants)
	}
}

func TestSteps_LongRunHasEnoughTurnsAndMessages(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Rows, cfg.Peers = rows.InSet(rows.TailSet), systems.Peers()
	var total time.Duration
	nodes := map[int]bool{}
	for _, st := range cfg.steps() {
		if messages := st.Job.Messages(st.length) * uint64(st.rounds); st.rounds < 5 || messages < 100_000 {
			t.Errorf("%s has %d turns and %d messages", st.Name, st.rounds, messages)
		}
		wantInText(t, strings.Join(st.entrants, " "), "mortard mortard-franz kafka-flush kafka")
		total += st.length * time.Duration(st.rounds*len(st.entrants))
		nodes[st.Nodes] = true
	}
	// Warm-ups, lead-ins and waits need the rest of the 40 minutes.
	if total > 20*time.Minute || !nodes[1] || !nodes[3] {
		t.Errorf("the turns take %v, on %v nodes", total, nodes)
	}
}

func TestOverviewPlan_HasNoFigureFromOneTurn(t *testing.T) {
	for name, turns := range overviewPlan(8) {
		if turns.rounds < rows.LeastPairs {
			t.Errorf("%s has %d turns", name, turns.rounds)
		}
	}
}

func TestSteps_AlwaysHaveNeighborsAndClusterLatencyByDefault(t *testing.T) {
	cfg := DefaultConfig()
	for _, name := range []string{rows.NeighborsRow, rows.ClusterDeliveryRow} {
		if !slices.ContainsFunc(cfg.steps(), func(st step) bool { return st.Name == name && !st.rising }) {
			t.Errorf("%s is missing, or is left out after a rate that saturates the broker", name)
		}
	}
}

func TestSteps_SteadyRowsFitTheirTime(t *testing.T) {
	cfg := DefaultConfig()
	if got := cfg.SteadyTime(); got != 0 {
		t.Errorf("the default run has steady rows for %v", got)
	}
	planned := func() (turns []string) {
		for _, st := range cfg.steps() {
			turns = append(turns, st.Name+": "+strings.Join(st.entrants, " "))
		}
		return turns
	}
	cfg.Rows = rows.InSet(rows.SteadySet)
	want := []string{"steady-4: mortard mortard-franz", "steady-1000: mortard mortard-franz",
		"steady-10000: mortard mortard-franz", "steady-deletion: mortard",
		"steady-cluster-4: mortard", "steady-cluster-1000: mortard", "steady-cluster-10000: mortard"}
	if got, took := planned(), cfg.SteadyTime(); !slices.Equal(got, want) || took < 20*time.Minute ||
		took > 25*time.Minute {
		t.Errorf("got %q in %v", got, took)
	}
	cfg.Base, cfg.Peers = "old", []string{systems.Kafka, systems.KafkaFlush}
	wantInText(t, strings.Join(planned(), "\n"), "steady-deletion: mortard release\n",
		"steady-10000: mortard release mortard-franz release-franz kafka-flush kafka\n")
	cfg.Systems = []string{systems.Franz}
	wantInText(t, strings.Join(planned(), "\n"), "steady-cluster-10000: mortard-franz")
}

func TestWriteSummary_FitsATerminal(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Base, cfg.Peers = "old", systems.Peers()
	var samples []results.Sample
	for _, st := range cfg.steps() {
		for i, system := range st.entrants {
			for round, rate := range []float64{3e6, 30e3 * float64(i+1), 3e6} {
				samples = append(samples, results.Sample{Row: st.Name, System: system, Size: 1024, Round: round + 1,
					MsgsPerSec: rate, MBPerSec: 3000, Seconds: 1, CPU: &results.CPUSplit{Idle: 1}, CPUSecondsPerMillion: 1,
					PeakRSSBytes: 1e9, Latency: &results.Quantiles{Curve: [][2]float64{{50, 500}, {99, 100e3}}, Max: 200e3}})
			}
		}
	}
	summary := summaryOf(t, samples)
	wantInText(t, summary, "Against the floor", "Against the base", "Against Kafka", "peak MB")
	for line := range strings.Lines(summary) {
		if len([]rune(line)) > 101 {
			t.Errorf("more than 100 columns: %s", line)
		}
	}
}

func TestSteps_JobsRunOnlyByNameOrBesideNATS(t *testing.T) {
	for want, set := range map[string]func(*Config){
		"":                                       func(*Config) {},
		"mortard mortard mortard":                func(c *Config) { c.Rows = rows.InSet(rows.JobsSet) },
		"mortard nats mortard nats mortard nats": func(c *Config) { c.Peers = []string{systems.NATS} },
	} {
		cfg := DefaultConfig()
		set(&cfg)
		var got []string
		for _, st := range cfg.steps() {
			if st.IsIn(rows.JobsSet) {
				got = append(got, st.entrants...)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
