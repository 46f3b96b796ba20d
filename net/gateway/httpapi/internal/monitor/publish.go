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

func publishLatencyBetween(before, now *stat.Totals) PublishLatency {
	total := now.Publish.Since(before.Publish)
	p := PublishLatency{P50: total.Quantile(0.5), P99: total.Quantile(0.99)}
	for i := range now.Stages {
		p.StageP99[i] = now.Stages[i].Since(before.Stages[i]).Quantile(0.99)
	}
	p.SlowestFlush = now.Flush.Since(before.Flush).Quantile(1)
	return p
}
