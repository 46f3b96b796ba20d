package host

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSumMetrics_AddsUpOverLabels(t *testing.T) {
	got := sumMetrics([]byte("# HELP a b\n# TYPE a counter\na{shard=\"0\"} 10\na{shard=\"1\"} 2.5e1\nb 3\nb_total{x=\"a b\"} NaN\nnonsense\n\n"))
	if got["a"] != 35 || got["b"] != 3 || len(got) != 3 {
		t.Errorf("got %v", got)
	}
}

func TestBetween_GivesCPUSplitAndCountersPerMessage(t *testing.T) {
	a := &reading{broker: harness.Usage{User: time.Second}, busy: 10, idle: 5, stolen: 1,
		counters: map[string]float64{"rounds": 100}}
	b := &reading{broker: harness.Usage{User: 3 * time.Second, System: time.Second, PeakRSS: 7},
		self: harness.Usage{User: 2 * time.Second}, busy: 16, idle: 6, stolen: 1.5,
		counters: map[string]float64{"rounds": 300}}
	s := results.Sample{Messages: 1000}
	between(&s, a, b)
	want := results.CPUSplit{BrokerUser: 2, BrokerSystem: 1, GeneratorUser: 2, Other: 1, Idle: 1, Stolen: 0.5}
	if *s.CPU != want {
		t.Errorf("the split is %+v, want %+v", *s.CPU, want)
	}
	if s.PerMessage["rounds"] != 0.2 || s.PeakRSSBytes != 7 || s.CPUSecondsPerMillion != 3000 {
		t.Errorf("got %+v", s)
	}
}

func TestTrace_CountsOnlyTheFlushesOfTheTurn(t *testing.T) {
	reading := func(short, medium, all, seconds int) HistogramReading {
		const text = `%[1]s_bucket{shard="0",le="0.1"} %[2]d
%[1]s_bucket{shard="0",le="2"} %[3]d
%[1]s_bucket{shard="0",le="+Inf"} %[4]d
%[1]s_count{shard="0"} %[4]d
%[1]s_sum{shard="0"} %[5]d
`
		return parseHistogram(fmt.Appendf(nil, text, flushMetric, short, medium, all, seconds), flushMetric)
	}
	if mean, above := reading(8, 9, 10, 6).Since(reading(5, 5, 6, 5)); mean != 0.25 || above != 0.1 {
		t.Errorf("got a mean of %v s and the longest above %v s", mean, above)
	}
}
