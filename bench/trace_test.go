package bench

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

func TestTrace_LocatesSlowMessages(t *testing.T) {
	const ms = time.Millisecond
	var got Trace
	got.locateSlowMessages(load.Result{Timeline: []time.Duration{ms, 60 * ms, 90 * ms, ms, 50 * ms, 49 * ms}}, 1)
	want := Trace{SlowMessages: 3, SlowFrom: time.Second, SlowestAt: 2 * time.Second, SlowUntil: 4 * time.Second}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestTrace_CountsOnlyTheFlushesOfTheTurn(t *testing.T) {
	reading := func(short, medium, all, seconds int) histogramReading {
		const text = `%[1]s_bucket{shard="0",le="0.1"} %[2]d
%[1]s_bucket{shard="0",le="2"} %[3]d
%[1]s_bucket{shard="0",le="+Inf"} %[4]d
%[1]s_count{shard="0"} %[4]d
%[1]s_sum{shard="0"} %[5]d
`
		return parseHistogram(fmt.Appendf(nil, text, flushMetric, short, medium, all, seconds), flushMetric)
	}
	if mean, above := reading(8, 9, 10, 6).since(reading(5, 5, 6, 5)); mean != 0.25 || above != 0.1 {
		t.Errorf("got a mean of %v s and the longest above %v s", mean, above)
	}
}

func TestTrace_ReadsARealBrokerAndWriter(t *testing.T) {
	cfg := briefVersus(t, traceRow().name)
	cfg.Versus.Systems, cfg.Versus.WarmupLimit = []string{mortardName}, 0
	a := newTestArena(t, cfg)
	a.runRow(t.Context(), cfg.steps()[0], false)
	if len(a.samples) != 1 {
		t.Fatal(a.errs)
	}
	if got := a.samples[0].Trace; min(got.MeanFlushSeconds, got.MeanPublishSeconds) <= 0 ||
		got.Writer.Took <= 0 || got.Began.IsZero() {
		t.Errorf("got %+v", got)
	}
	for _, h := range a.hosts {
		if r, err := readJournals(h); err != nil || r.files < 2 || len(r.flushes.countWithin) == 0 {
			t.Errorf("got %+v and %v", r, err)
		}
	}
	wantAll(t, versusReport(groups(a.samples)).Text(), "Traced turns")
}
