package history

import (
	"slices"
	"testing"
)

var (
	tinyBudgetsInProduction = inProduction(func(p *Plan) bool {
		return p.hasTinyBudgets() && len(p.steps) == 2 && p.killsTheLeaderOfThree() && p.hasKafkaTransactions() &&
			slices.ContainsFunc(p.producers, func(c *producerPlan) bool { return c.viaFollower })
	}, budgetWaits)
	tinyBudgetsStandalone = newScenario(func(p *Plan) bool {
		return p.hasTinyBudgets() && p.nodes == 1 && len(p.steps) == 2 && p.producesWith("http")
	}, budgetWaits)
)

func TestHistory_FullMemoryBudgetsBreakNoPromise(t *testing.T) {
	runScenarios(t, tinyBudgetsInProduction, tinyBudgetsStandalone)
}
