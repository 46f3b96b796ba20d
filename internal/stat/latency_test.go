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
		if d := h.Load(); d.Counts[i] != 2 || d.Counts[i+1] != 3 ||
			(time.Duration(d.Micros)*time.Microsecond-5*Bound(i)).Abs() > time.Microsecond {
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
	if low, high := d.Quantile(0.25), d.Quantile(0.75); low.Microseconds() != 900 || high.Microseconds() != 281_600 {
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

func TestLatency_CountsTheRoundsBehindAStallAsOneSlowFlush(t *testing.T) {
	s := NewLatency(100 * ms).Shard(0)
	// The third stall is on the clock of a new engine.
	for _, began := range []time.Duration{time.Hour, time.Hour + time.Second, time.Second} {
		s.CheckFlush(began-ms, began, 0)
		s.CheckFlush(began, began+500*ms, 0)
		for sealedAt := began + ms; sealedAt < began+500*ms; sealedAt += ms {
			s.CheckFlush(sealedAt, began+502*ms, 0)
		}
	}
	if got := s.Slow[StageFlush].Load(); got != 3 {
		t.Errorf("three stalls count as %d slow flushes", got)
	}
}

func TestDistribution_QuantilesAreWithinAQuarter(t *testing.T) {
	for d := Bound(0); d <= Bound(Buckets-1); d += d / 100 {
		var h Histogram
		h.Add(d+1, 100)
		for _, q := range []float64{0.01, 0.5, 0.99, 1} {
			if got := h.Load().Quantile(q); (got - d).Abs() > d/4 {
				t.Fatalf("quantile %v of %v is %v", q, d, got)
			}
		}
	}
}

func TestTopicLatency_HoldsOnlyTopicsInUse(t *testing.T) {
	l := NewLatency(0)
	l.Shard(0).AddPublishes(7, ms, 2)
	l.Shard(1).AddPublishes(7, ms, 3)
	l.Shard(1).AddDeliveries(65535, ms, 1)
	topics := &l.Topics
	if n := topics.Publish.Find(7).Load().Count(); n != 5 || l.Totals().Delivery.Count() != 1 {
		t.Errorf("%d publishes to the topic, and the totals %+v", n, l.Totals())
	}
	topics.Forget(65535)
	if topics.Publish.Find(8) != nil || topics.Delivery.Find(7) != nil || topics.Delivery.Find(65535) != nil {
		t.Error("an unused or deleted topic has a histogram")
	}
}
