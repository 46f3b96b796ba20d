package report

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// withThread returns three turns of a system whose busiest thread takes perGB seconds for each GB.
func withThread(row, system string, perGB float64, shards int) []results.Sample {
	samples := rates(row, system, 1000, 1000, 1000)
	for i := range samples {
		s := &samples[i]
		s.Size, s.ThreadSecondsPerMillion, s.Shards = 1000, perGB, shards
	}
	return samples
}

func TestBusiestThreadTable_EstimatesTheRateOfOneShard(t *testing.T) {
	table := busiestThreadTable(results.Groups(slices.Concat(
		withThread(rows.LargeRow, systems.Floor, 0.25, 0), withThread(rows.LargeRow, systems.Mortard, 0.5, 1),
		withThread(rows.KeyedLargeRow, systems.Mortard, 0.5, 4), withThread(rows.SingleRow, systems.Mortard, 9, 1),
		withThread(rows.ClusterRow, systems.Mortard, 0, 0), // from a run that did not record it
	)))
	var got [][]string
	for _, row := range table.Rows {
		got = append(got, row[2:])
	}
	want := [][]string{{"0.25", "-"}, {"0.50", "2,000"}, {"0.50", "500"}}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
	wantAll(t, table.Markdown(), "Estimated")
}

func TestAgainstBase_ComparesTheBusiestThread(t *testing.T) {
	table := againstBase.table(results.Groups(slices.Concat(
		withThread(rows.LargeRow, systems.Mortard, 0.4, 1),
		withThread(rows.LargeRow, systems.OnBase[systems.Mortard], 0.5, 1))))
	wantAll(t, table.Markdown(), "thread s/GB", "0.80")
}
