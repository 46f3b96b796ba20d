package monitor

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// PublishLatency describes the publishes between two samples. P99 is 0 if there were none.
type PublishLatency struct {
	P50, P99 time.Duration
	StageP99 [stat.Stages]time.Duration
	// SlowestFlush reveals a disk that stalls. The percentiles show that as queueing, because few publishes are in
	// the stalled write and many wait for it.
	SlowestFlush time.Duration
}

// publishTimes are the publish histograms at one moment, summed over the shards.
type publishTimes struct {
	total, flush stat.Distribution
	stages       [stat.Stages]stat.Distribution
}

func readPublishTimes(l *stat.Latency) (t publishTimes) {
	for _, s := range l.Shards() {
		t.total = t.total.Plus(s.Publish.Load())
		t.flush = t.flush.Plus(s.Flush.Load())
		for i := range t.stages {
			t.stages[i] = t.stages[i].Plus(s.Stages[i].Load())
		}
	}
	return t
}

func (t *publishTimes) since(before *publishTimes) PublishLatency {
	total := t.total.Since(before.total)
	p := PublishLatency{P50: total.Quantile(0.5), P99: total.Quantile(0.99)}
	for i := range t.stages {
		p.StageP99[i] = t.stages[i].Since(before.stages[i]).Quantile(0.99)
	}
	p.SlowestFlush = t.flush.Since(before.flush).Quantile(1)
	return p
}
