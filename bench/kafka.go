package bench

import (
	"context"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The kafka workload loads one broker through franz-go and through the Go client. Both are idempotent, wait for a quorum, do not compress or
// linger, and have the same number of messages in flight. Both read the backlog without a group.
const (
	kafkaWorkload = "kafka"
	kafkaSetting  = "listen_kafka"
	viaGoClient   = ", Go client"
	viaFranz      = ", franz-go"
)

func (l *caseList) kafkaCases() {
	t := []*target{l.cfg.targets(1)[0].with(map[string]any{kafkaSetting: harness.LastingAddr()})}
	for _, size := range batchSizes {
		l.each(t, kafkaWorkload, "publish"+viaGoClient, size, publishBatches)
		l.each(t, kafkaWorkload, "publish"+viaFranz, size, publishWith(franzLibrary, pipelined))
	}
	l.each(t, kafkaWorkload, "one outstanding"+viaGoClient, kib, publishWith(goLibrary, oneAtATime))
	l.each(t, kafkaWorkload, "one outstanding"+viaFranz, kib, publishWith(franzLibrary, oneAtATime))
	l.restarting(t, kafkaWorkload, "backlog"+viaGoClient, readBacklog((*backlog).fetch))
	l.restarting(t, kafkaWorkload, "backlog"+viaFranz, func(ctx context.Context, r *runner, s *Sample) error {
		pass := func(b *backlog, ctx context.Context) error { return b.readWith(ctx, franzLibrary(r, b.topic), "") }
		return readBacklog(pass)(ctx, r, s)
	})
}

func kafkaGoals() []goal {
	ratio := func(variant string, size int, f func(*Sample) float64) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			return m.of(kafkaWorkload, variant+viaFranz, mortardName, size, f) / m.of(kafkaWorkload, variant+viaGoClient, mortardName, size, f), !m.bad
		}
	}
	return []goal{
		{what: "publish 100B, franz-go / Go client", bound: 0.8, value: ratio("publish", 100, msgsPerSec)},
		{what: "publish 1KiB, franz-go / Go client", bound: 0.8, value: ratio("publish", kib, msgsPerSec)},
		{what: "backlog MB/s, franz-go / Go client", bound: 0.8, value: ratio("backlog", kib, mbPerSec)},
		{what: "one outstanding p50, franz-go / Go client", bound: 1.3, most: true, value: ratio("one outstanding", kib, p50)},
	}
}

func franzLibrary(r *runner, _ *goTopic) load.Library {
	return load.NewFranz(load.FranzOptions{Addr: r.target.settings[kafkaSetting].(string)})
}
