package history

import (
	"context"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const budgetWaitsMetric = "mortarmq_budget_waits_total"

// hasTinyBudgets reports whether the brokers' clients share only a few KiB. Such a plan also writes once, so it has the
// broker with the hooks. It draws nothing, so that it changes no other choice of the seed.
func (p *Plan) hasTinyBudgets() bool { return p.writesOnce() && p.Seed%7 < 2 && !p.floods }

func (r *run) countBudgetWaits(ctx context.Context) {
	if r.plan.hasTinyBudgets() {
		r.provoke(ctx, budgetWaits, func() bool { return r.site.sum(budgetWaitsMetric) > 0 })
		n := r.site.sum(budgetWaitsMetric)
		r.rec.update(func(*check.History) { r.rec.events[budgetWaits] = n })
	}
}
