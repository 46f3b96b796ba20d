package bench

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// faultTurns returns turns with a baseline of 2 ms, as they are read from a file of results.
func faultTurns(t *testing.T, system string, rounds int, latency time.Duration, outcome FaultOutcome) []Sample {
	t.Helper()
	constant := func(d time.Duration) *Quantiles {
		h := load.NewHistogram()
		h.RecordValues(int64(d), 600)
		return PoolableQuantiles(h)
	}
	outcome.Baseline = &Sample{Latency: constant(2 * time.Millisecond), Fault: &FaultOutcome{}}
	turn := Sample{Row: InSet(FaultsSet)[0], System: system, Latency: constant(latency), Fault: &outcome}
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
		faultTurns(t, Mortard, 3, 3*time.Millisecond, FaultOutcome{Confirmed: 2}),
		faultTurns(t, Franz, 3, 40*time.Millisecond, FaultOutcome{Confirmed: 2, LeaderChanged: true}),
		faultTurns(t, Kafka, 3, 4*time.Millisecond, FaultOutcome{}))
	page := updated(t, "perf.md", faultsPage, samples)
	wantAll(t, strings.Join(strings.Fields(page), " "), "| 2.00 | 3.00 | 1.50 | 3.00 | |",
		"| 20.0 | 40.0 | worse than Kafka, new leader in 3 of 3 |", "| 4.00 | no write waited |")
	if tables := reportOf(Groups(samples)).Tables; len(tables) != 1 {
		t.Errorf("the turns appear in %d tables", len(tables))
	}
}

func TestUpdatePage_RefusesAShortenedRunOfFaults(t *testing.T) {
	samples := faultTurns(t, Mortard, 2, time.Millisecond, FaultOutcome{Confirmed: 2})
	err := UpdatePage(tempPage(t, "perf.md", faultsPage), &Environment{}, samples)
	if err == nil || !strings.Contains(err.Error(), "mortard has only 2 turns") {
		t.Errorf("got %v", err)
	}
}
