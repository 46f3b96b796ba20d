package stat

import (
	"testing"
	"time"
)

const ms = time.Millisecond

func TestHistogram_BoundsAreInclusive(t *testing.T) {
	for i := range Buckets {
		var h Histogram
		h.Add(Bound(i), 2)
		h.Add(Bound(i)+1, 3)
		if d := h.Load(); d.Counts[i] != 2 || d.Counts[i+1] != 3 || d.Micros != 5*uint64(Bound(i).Microseconds()) {
			t.Errorf("around %v: %v", Bound(i), d)
		}
	}
	var h Histogram
	for _, d := range []time.Duration{-ms, 0, 1000 * time.Hour} {
		h.Add(d, 1)
	}
	if d := h.Load(); d.Counts[0] != 2 || d.Counts[Buckets] != 1 || d.Quantile(1) != Bound(Buckets-1) {
		t.Errorf("extremes: %v", d)
	}
}

func TestDistribution_QuantilesOfAnInterval(t *testing.T) {
	var h Histogram
	h.Add(time.Second, 1000)
	before := h.Load()
	if got := before.Since(before).Quantile(0.5); got != 0 {
		t.Errorf("the median of nothing is %v", got)
	}
	h.Add(ms, 50)
	h.Add(300*ms, 50)
	d := h.Load().Since(before)
	if low, high := d.Quantile(0.25), d.Quantile(0.75); low.Microseconds() != 1200 || high.Microseconds() != 307_200 {
		t.Errorf("quartiles %v and %v, want the middles of their buckets", low, high)
	}
	if d.Plus(before) != h.Load() {
		t.Error("Plus does not undo Since")
	}
}

func TestLatency_CountsSlowCommitsThatNobodyReads(t *testing.T) {
	for threshold, want := range map[time.Duration]uint64{0: 0, 99 * ms: 2 * slowBacklog, 100 * ms: 0} {
		l := NewLatency(threshold)
		for range 2 * slowBacklog {
			l.Shard(1).Check(&SlowCommit{Took: 100 * ms, Stages: [Stages]time.Duration{StageFlush: 100 * ms}})
		}
		if got := l.Shards()[1].Slow[StageFlush].Load(); got != want {
			t.Errorf("threshold %v: %d slow commits, want %d", threshold, got, want)
		}
	}
}
