package shard

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

func TestPace_FollowsTheMedianAndIgnoresOneOutlier(t *testing.T) {
	var p flushLatencyEstimator
	p.add(time.Minute)
	if p.get() != 0 {
		t.Error("something is known from a single sample")
	}
	for range 150 {
		p.add(time.Millisecond)
	}
	for range 100 {
		p.add(time.Millisecond)
	}
	p.add(time.Minute)
	if d := p.get(); d < time.Millisecond || d > 1100*time.Microsecond {
		t.Errorf("%v after a single long one", d)
	}
	for range 60 {
		p.add(20 * time.Millisecond)
	}
	if d := p.get(); d != 20*time.Millisecond {
		t.Errorf("%v when everything takes 20ms", d)
	}
	for range 100 {
		p.add(time.Millisecond)
	}
	if d := p.get(); d != time.Millisecond {
		t.Errorf("%v when everything takes 1ms again", d)
	}
}

func TestPace_IgnoresAnEarlyOutlier(t *testing.T) {
	for _, outlier := range []time.Duration{time.Microsecond, time.Minute} {
		for at := range 4 {
			var p flushLatencyEstimator
			for i := range minLatencySamples {
				if i == at {
					p.add(outlier)
				}
				p.add(time.Millisecond)
			}
			if d := p.get(); d != time.Millisecond {
				t.Errorf("the estimate is %v when sample %d takes %v and all others 1ms", d, at, outlier)
			}
		}
	}
}

// A follower rejoins with a backlog of rounds, while a new one is sealed every millisecond.
func TestChase_NothingIsMeasuredBeforeAFollowerKeepsUp(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name          string
		lacks         int
		latency, each time.Duration // of a round that does not queue; between two queued rounds
		most          time.Duration // upper limit for any sample
		within        time.Duration // deadline for the first sample
	}{
		{"nothing to get", 0, ms, ms / 5, ms, 10 * ms},
		{"much to get", 3000, ms, ms / 5, ms, time.Second},
		{"it is hardly faster than the leader", 3000, ms, ms * 9 / 10, 10 * ms, 30 * time.Second},
		{"each round takes long", 3000, 50 * ms, ms / 5, 50 * ms, time.Second},
		{"it falls ever further behind", 100, 2 * ms, 2 * ms, time.Hour, time.Second},
	} {
		var catchupTracker catchupTracker
		sealed := func(i int) time.Duration { return time.Duration(i-c.lacks) * ms } // it joins at 0
		catchupTracker.begin(0, replica.Index(c.lacks))
		first, longest, has := time.Duration(0), time.Duration(0), time.Duration(0)
		for i := 1; i <= 60_000; i++ {
			has = max(has+c.each, max(sealed(i), 0)+c.latency)
			if catchupTracker.update(has, replica.Index(i), replica.Index(c.lacks+int(has/ms))) {
				continue
			}
			if longest = max(longest, has-sealed(i)); first == 0 {
				first = has
			}
		}
		if first == 0 || first > c.within || longest > c.most {
			t.Errorf("%s: the first sample comes after %v, the longest is %v", c.name, first, longest)
		}
	}
}
