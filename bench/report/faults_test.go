package report

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// faultTurns returns turns with a baseline of 2 ms, as they are read from a file of results.
func faultTurns(t *testing.T, system string, rounds int, latency time.Duration, outcome results.FaultOutcome,
) []results.Sample {
	t.Helper()
	constant := func(d time.Duration) *results.Quantiles {
		h := load.NewHistogram()
		h.RecordValues(int64(d), 600)
		return results.PoolableQuantiles(h)
	}
	outcome.Baseline = &results.Sample{Latency: constant(2 * time.Millisecond), Fault: &results.FaultOutcome{}}
	turn := results.Sample{Row: rows.InSet(rows.FaultsSet)[0], System: system, Latency: constant(latency), Fault: &outcome}
	var file bytes.Buffer
	writeErr := results.WriteJSONLines(&file, &results.Environment{}, slices.Repeat([]results.Sample{turn}, rounds))
	_, samples, err := results.ReadJSONLines(&file)
	if err := errors.Join(writeErr, err); err != nil {
		t.Fatal(err)
	}
	return samples
}

const faultsPage = "<!-- begin faults -->\n<!-- end faults -->\n"

func TestUpdatePage_ShowsRatiosLossesAndLeaderChangesUnderFaults(t *testing.T) {
	samples := slices.Concat(
		faultTurns(t, systems.Mortard, 3, 3*time.Millisecond, results.FaultOutcome{Confirmed: 2}),
		faultTurns(t, systems.Franz, 3, 40*time.Millisecond, results.FaultOutcome{Confirmed: 2, LeaderChanged: true}),
		faultTurns(t, systems.Kafka, 3, 4*time.Millisecond, results.FaultOutcome{}))
	page := updated(t, "perf.md", faultsPage, samples)
	wantAll(t, strings.Join(strings.Fields(page), " "), "| 2.00 | 3.00 | 1.50 | 3.00 | |",
		"| 20.0 | 40.0 | worse than Kafka, new leader in 3 of 3 |", "| 4.00 | no write waited |")
	if tables := reportOf(results.Groups(samples)).Tables; len(tables) != 1 {
		t.Errorf("the turns appear in %d tables", len(tables))
	}
}

func TestUpdatePage_RefusesAShortenedRunOfFaults(t *testing.T) {
	samples := faultTurns(t, systems.Mortard, 2, time.Millisecond, results.FaultOutcome{Confirmed: 2})
	err := UpdatePage(tempPage(t, "perf.md", faultsPage), &results.Environment{}, samples)
	if err == nil || !strings.Contains(err.Error(), "mortard has only 2 turns") {
		t.Errorf("got %v", err)
	}
}
