package history

import (
	"slices"
	"testing"
)

// gatewayScenario adds partitions in its first fault, and has few clients besides those of AddGateways.
func gatewayScenario(wanted func(p *Plan) bool) *scenario {
	return inProduction(func(p *Plan) bool {
		first := p.steps[0]
		grows := slices.Contains(growths, first.change) && first.fault != noFault && !p.ordersKeys()
		small := len(p.steps) <= 3 && len(p.clients()) <= 7 && !p.wide
		return p.nodes > 1 && grows && small && !p.compacted && !p.mayTrim() && wanted(p)
	}, heldInARecreate, grownInAFault, inAddedPartition,
		httpSends, rawPublishes, httpJobs, ackedInReceive, rocketSends, rocketJobs, shareJobs)
}

var (
	gatewaysInAKill = gatewayScenario(func(p *Plan) bool {
		restartsProducers := p.steps[0].pick >= 2 // see grow
		return restartsProducers && p.killsTheLeaderOfThree()
	}).tryFirst(2144)
	gatewaysInATransfer = gatewayScenario(func(p *Plan) bool {
		keepsProducers := p.steps[0].pick < 2
		return keepsProducers && p.suffers(plannedTransfer.name)
	}).tryFirst(16247)
)

func TestHistory_EveryGatewaySurvivesARecreatedTopicGrowthAndFailovers(t *testing.T) {
	runScenarios(t, gatewaysInAKill, gatewaysInATransfer)
}
