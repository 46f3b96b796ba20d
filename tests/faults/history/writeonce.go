package history

import (
	"context"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const writtenOnceMetric = "mortarmq_shard_written_once_bytes_total"

// writesOnce reports whether the brokers treat the plan's few messages like the large runs of a busy partition,
// which go to run files. It draws nothing, so that it changes no other choice of the seed.
func (p *Plan) writesOnce() bool { return p.Seed%2 == 1 && !p.backlog }

// brokerEnv returns the brokers' additional variables. Programs.brokerFor finds a broker that obeys them.
func (p *Plan) brokerEnv() []string {
	return []string{
		tinyRunsVariable + "=" + when(p.writesOnce(), "1"),
		tinyTablesVariable + "=" + when(p.pagesAborts(), "1"),
		tinyBudgetsVariable + "=" + when(p.hasTinyBudgets(), "1"),
	}
}

func (r *run) countWrittenOnce(ctx context.Context) {
	if r.plan.writesOnce() {
		r.provoke(ctx, writtenOnce, func() bool { return r.site.sum(writtenOnceMetric) > 0 })
		n := r.site.sum(writtenOnceMetric)
		r.rec.update(func(h *check.History) { h.WrittenOnce = n })
	}
}
