package bench

import (
	"slices"
	"strings"
	"testing"
)

func TestStalls_AreSlowAtTheSameIndexInEveryBroker(t *testing.T) {
	var slow [][]int
	for _, latencies := range [][]float64{
		// The first publish, a stall, exactly 8x, slow in two brokers, a stall.
		{99, 9, 8, 50, 20, 1, 1, 1, 1, 1, 1},
		{99, 9, 8, 50, 20, 1, 1, 1, 1, 1, 1},
		{99, 17, 16, 15, 20, 2, 2, 2, 2, 2, 2},
	} {
		slow = append(slow, slowIndexes(latencies))
	}
	if got := intersect(slow); !slices.Equal(got, []int{1, 4}) {
		t.Errorf("stalls at %v, want 1 and 4", got)
	}
}

func TestGoals_StallsAndTailLatency(t *testing.T) {
	stalled := func(at ...int) []Sample {
		return []Sample{{Workload: "stalls", System: mortardName, Size: stallSize, Round: 1, Stalls: at,
			Values: map[string]float64{idleRSSKey: 85}}}
	}
	tail := func(rate, warmup, p99 float64) []Sample {
		own := Sample{Workload: "end-to-end", Variant: "1 member", System: mortardName, Size: kib, Round: 1, Rate: rate, WarmupSeconds: warmup,
			Latency: &Quantiles{P99: p99}}
		redis := own
		redis.System, redis.Latency = "redis-always", &Quantiles{P99: 1000}
		return []Sample{own, redis}
	}
	for _, tt := range []struct {
		samples []Sample
		text    string
		present bool
	}{
		{stalled(), "10 000 publishes 0 <= 0 met", true},
		{stalled(), "idle memory, MB 85.0 <= 100 met", true},
		{stalled(494, 991), "10 000 publishes 2 <= 0 missed", true},
		{stalled(494, 991), "[494 991]", true},
		{tail(5000, 1, 700), "10 000 publishes", false},
		{tail(5000, 1, 700), "0.70 <= 0.8 met", true},
		{tail(5000, 1, 900), "0.90 <= 0.8 missed", true},
		{tail(5000, 12, 700), "<= 0.8", false},
		{tail(100, 1, 700), "<= 0.8", false},
	} {
		var b strings.Builder
		if err := WriteTable(&b, tt.samples); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(strings.Join(strings.Fields(b.String()), " "), tt.text) != tt.present {
			t.Errorf("want presence of %q to be %v in:\n%s", tt.text, tt.present, &b)
		}
	}
}
