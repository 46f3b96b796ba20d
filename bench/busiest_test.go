package bench

import (
	"os"
	"slices"
	"testing"
	"time"
)

func TestThreadTimes_FindTheBusiestSinceAReading(t *testing.T) {
	before := threadTimes{"idle": time.Hour, "shard": time.Second, "ended": time.Minute}
	after := threadTimes{"idle": time.Hour, "shard": 4 * time.Second, "new": 2 * time.Second}
	if got := after.busiestSince(before); got != 3*time.Second {
		t.Errorf("the busiest thread ran for %v, want 3s", got)
	}
	if got := readThreadTimes([]int{os.Getpid()}).busiestSince(nil); got <= 0 {
		t.Errorf("this process's busiest thread has run for %v", got)
	}
}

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
	table := busiestThreadTable(groups(slices.Concat(
		withThread(largeRow, floorName, 0.25, 0), withThread(largeRow, mortardName, 0.5, 1),
		withThread(keyedLargeRow, mortardName, 0.5, 4), withThread(singleRow, mortardName, 9, 1),
		withThread(clusterRow, mortardName, 0, 0), // from a run that did not record it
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
	table := againstBase.table(groups(slices.Concat(
		withThread(largeRow, mortardName, 0.4, 1), withThread(largeRow, baseSystems[mortardName], 0.5, 1))))
	wantAll(t, table.Markdown(), "thread s/GB", "0.80")
}

func TestRun_RecordsTheBusiestThreadOfARealBroker(t *testing.T) {
	cfg := briefVersus(t, largeRow)
	cfg.Versus.Systems, cfg.Versus.WarmupLimit, cfg.Release = []string{mortardName}, 0, ""
	samples, err := Run(t.Context(), cfg, t.Output())
	if err != nil || len(samples) == 0 {
		t.Fatalf("%d samples: %v", len(samples), err)
	}
	for _, s := range samples {
		if s.ThreadSecondsPerMillion <= 0 || s.ThreadSecondsPerMillion > s.CPUSecondsPerMillion || s.Shards == 0 {
			t.Errorf("%d shards took %v s per million messages, and the busiest thread %v",
				s.Shards, s.CPUSecondsPerMillion, s.ThreadSecondsPerMillion)
		}
	}
	t.Log(busiestThreadTable(groups(samples)).Text())
}
