package bench

import (
	"slices"
	"testing"
)

// withThread returns three turns of a system whose busiest thread takes perGB seconds for each GB.
func withThread(row, system string, perGB float64, shards int) []Sample {
	samples := rates(row, system, 1000, 1000, 1000)
	for i := range samples {
		s := &samples[i]
		s.Size, s.ThreadSecondsPerMillion, s.Shards = 1000, perGB, shards
	}
	return samples
}

func TestBusiestThreadTable_EstimatesTheRateOfOneShard(t *testing.T) {
	table := busiestThreadTable(Groups(slices.Concat(
		withThread(LargeRow, Floor, 0.25, 0), withThread(LargeRow, Mortard, 0.5, 1),
		withThread(KeyedLargeRow, Mortard, 0.5, 4), withThread(SingleRow, Mortard, 9, 1),
		withThread(ClusterRow, Mortard, 0, 0), // from a run that did not record it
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
	table := againstBase.table(Groups(slices.Concat(
		withThread(LargeRow, Mortard, 0.4, 1), withThread(LargeRow, OnBase[Mortard], 0.5, 1))))
	wantAll(t, table.Markdown(), "thread s/GB", "0.80")
}
