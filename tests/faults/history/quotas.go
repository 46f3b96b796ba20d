package history

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// publishQuota is about a producer's average in bytes per second, so its bursts exceed it.
const publishQuota = 6000

// addQuotas limits some HTTP and RocketMQ producers. It spares the first plain producer, which provokes events.
func (p *Plan) addQuotas() {
	if !p.production || p.backlog || p.compacted || p.wide {
		return
	}
	d, spared := dice{rand.New(rand.NewPCG(p.Seed, 6))}, false
	for _, c := range p.producers {
		c.quota = when(spared && c.driver.promises == viaGateway && d.chance(60), publishQuota)
		spared = spared || !c.driver.has(transactions)
	}
}

// provokeRefusal overdraws the quotas until a publish has been declined, if the plan requires that.
func (r *run) provokeRefusal(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.waitFor(declined))
	defer cancel()
	for done := !r.plan.requires(declined); !done && ctxtime.Sleep(ctx, settlePause) == nil; {
		for _, p := range filter(r.producers, func(p *producer) bool { return p.quota > 0 && !p.busy() }) {
			p.sendUnplanned(1, extraKey, 5*p.quota)
		}
		r.rec.update(func(h *check.History) {
			done = slices.ContainsFunc(h.Messages, func(m *check.Message) bool { return m.Outcome == check.Declined })
		})
	}
}
