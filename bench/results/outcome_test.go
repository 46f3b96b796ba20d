package results

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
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

func TestSplitSeconds_AStallStaysInItsSecond(t *testing.T) {
	latencies := slices.Repeat([]time.Duration{time.Microsecond}, 3000)
	latencies[500] = 2 * time.Microsecond // one message is no p99
	for i := 1100; i < 1120; i++ {
		latencies[i] = 2 * time.Microsecond
	}
	var got []string
	for _, s := range SplitSeconds(latencies, 1000) {
		got = append(got, fmt.Sprint(s.P99, s.Max))
	}
	if want := []string{"1 2", "2 2", "1 1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWorkByKind_HasOnlyWhatChanged(t *testing.T) {
	before := WorkByKind{"sweep": {1, 50}, "removal": {7, 70}, "checkpoint": {1, 5}}
	after := WorkByKind{"sweep": {1, 80}, "removal": {7, 70}, "checkpoint": {3, 6}}
	if got := fmt.Sprint(after.Since(before)); got != "map[checkpoint:{2 1} sweep:{0 30}]" {
		t.Errorf("got %s", got)
	}
}
