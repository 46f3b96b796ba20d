package report

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/features"
	"github.com/mortarmq/mortarmq/bench/results"
)

func TestFeatureTable_SortsByGapBelowTheFailures(t *testing.T) {
	samples := []results.Sample{
		{Row: "jobs/go/1-worker", System: features.WorkSide, Failure: "skipped: no runtime"},
		{Row: "jobs/http/1-worker", System: features.FloorSide, Failure: "refused"},
	}
	for _, speed := range []float64{1, 2, 4} { // the machine's, in each round
		samples = append(samples,
			results.Sample{Row: "publish/http/64-callers", System: features.WorkSide, MsgsPerSec: 100 * speed},
			results.Sample{Row: "publish/http/64-callers", System: features.FloorSide, MsgsPerSec: 200 * speed},
			results.Sample{Row: "latency/http/100b", System: features.WorkSide, Latency: &results.Quantiles{P50: 300 / speed}},
			results.Sample{Row: "latency/http/100b", System: features.FloorSide, Latency: &results.Quantiles{P50: 100 / speed}})
	}
	table := featureTable(results.Groups(samples))
	var got []string
	for _, cells := range table.Rows {
		got = append(got, cells[0]+" "+cells[1])
	}
	want := []string{"jobs/go/1-worker skipped", "jobs/http/1-worker failed",
		"latency/http/100b 3.00 (3.00-3.00)", "publish/http/64-callers 2.00 (2.00-2.00)"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if !strings.Contains(table.Note, "jobs/http/1-worker, floor: refused") {
		t.Errorf("the note lacks the reason:\n%s", table.Note)
	}
}

func TestHeadlineCells_Exist(t *testing.T) {
	for _, name := range headlineCells {
		if !slices.Contains(features.Names(), name) {
			t.Errorf("%s is not a cell", name)
		}
	}
}
