package waitwatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
)

const ms = time.Millisecond

// broker gets one message each millisecond.
type broker struct {
	started time.Time
	// These return the state at a time. Either may be nil.
	sample    func(now time.Duration) waits.Sample
	committed func(now time.Duration) time.Duration
}

func (b *broker) now() time.Duration { return time.Since(b.started) }
func (*broker) ProbeEventLoops()     {}

func (b *broker) SampleWaits(context.Context) (waits.Sample, error) {
	if b.sample == nil {
		return waits.Sample{}, nil
	}
	return b.sample(b.now()), nil
}

func (b *broker) LedKafkaGroups(context.Context) ([]stat.KafkaGroup, error) {
	if b.committed == nil {
		return nil, nil
	}
	end, committed := b.now().Milliseconds(), b.committed(b.now()).Milliseconds()
	p := stat.KafkaPartition{
		Committed: committed, End: end, Lag: uint64(end - committed), LagMs: new(end - committed), Member: "m",
	}
	return []stat.KafkaGroup{{State: "stable", Topics: []stat.KafkaTopic{{Partitions: []stat.KafkaPartition{p}}}}}, nil
}

func (b *broker) start() *Watcher {
	b.started = time.Now().Add(-time.Hour)
	return New(b, b.now)
}

func longestWait(t *testing.T, w *Watcher, d time.Duration) (longest time.Duration) {
	since := w.now()
	w.Watch(t.Context(), d)
	time.Sleep(d)
	for _, h := range w.Results(since).Held {
		longest = max(longest, time.Duration(h.WaitedUs)*time.Microsecond)
	}
	return longest
}

func deliversAfter(wait time.Duration) func(time.Duration) waits.Sample {
	return func(now time.Duration) waits.Sample {
		return waits.Sample{Held: []waits.Held{{Messages: 1, Oldest: uint64((now - wait) / ms), Newest: uint64(now / ms)}}}
	}
}

func commitsEvery(interval, behind time.Duration) func(time.Duration) time.Duration {
	return func(now time.Duration) time.Duration { return now.Truncate(interval) - behind }
}

func TestWatcher_FindsALowerBoundOfTheWait(t *testing.T) {
	for name, c := range map[string]struct {
		broker
		least, most time.Duration
	}{
		"busy and keeping up":       {broker{sample: deliversAfter(2 * ms)}, 0, 0},
		"a short wait":              {broker{sample: deliversAfter(13 * ms)}, 6 * ms, 13 * ms},
		"a slow worker":             {broker{sample: deliversAfter(8000 * ms)}, 7800 * ms, 8000 * ms},
		"automatic commits":         {broker{committed: commitsEvery(5*time.Second, 200*ms)}, 0, 0},
		"a commit each minute":      {broker{committed: commitsEvery(time.Minute, 200*ms)}, 0, 0},
		"commits that trail":        {broker{committed: commitsEvery(5*time.Second, 3000*ms)}, 1500 * ms, 3000 * ms},
		"no commit for a long time": {broker{committed: commitsEvery(time.Hour, 0)}, 65 * time.Second, 70 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := longestWait(t, c.start(), 70*time.Second); got < c.least || got > c.most {
				t.Errorf("%s: got %v, want %v to %v", name, got, c.least, c.most)
			}
		})
	}
}

func TestWatcher_ReportsAWaitOnlyToTheWatchesThatItOverlaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := broker{sample: func(now time.Duration) waits.Sample {
			if since := now - time.Hour; since > 2*time.Second && since < 5*time.Second {
				return deliversAfter(time.Minute)(now)
			}
			return deliversAfter(50 * ms)(now)
		}}
		w := b.start()
		w.Watch(t.Context(), time.Minute)
		first, second := longestWait(t, w, 10*time.Second), longestWait(t, w, 10*time.Second)
		if first < 2*time.Second || second == 0 || second > 50*ms {
			t.Errorf("got %v and then %v", first, second)
		}
	})
}

func TestWatcher_SamplesALargeBrokerRarelyAndOnlyOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := broker{sample: func(now time.Duration) waits.Sample {
			s := deliversAfter(time.Minute)(now)
			s.Cost, s.RefusedIDs = 10_000, uint64(now/time.Second)
			return s
		}}
		w := b.start()
		for range 5 {
			w.Watch(t.Context(), 10*time.Second)
		}
		time.Sleep(time.Minute)
		if c := w.Results(1); c.Samples != 10 || len(c.Held) != 0 || c.Counts[0].Count != 9 {
			t.Errorf("got %+v", c)
		}
	})
}
