package history

import (
	"slices"
	"testing"
)

var kafkaGroupTypes = inProduction(func(p *Plan) bool {
	mixed := func(g *groupPlan) bool {
		return g.byKey && !g.late && !g.midway && g.workers[0].driver == goClient &&
			slices.ContainsFunc(g.workers, func(w clientPlan) bool { return w.driver == shareWorker && w.viaFollower })
	}
	assigned := func(g *groupPlan) bool {
		return g.assignsOnServer() && !g.late && g.workers[0].viaFollower
	}
	return p.killsTheLeaderOfThree() && p.suffers(plannedTransfer.name) &&
		slices.ContainsFunc(p.groups, mixed) && slices.ContainsFunc(p.groups, assigned)
}, shareJobs, assignedJobs, keyedJobs, incrementalFetches).tryFirst(96550)

func TestHistory_ShareWorkersAndTheConsumerProtocolSurviveATransferAndAKill(t *testing.T) {
	kafkaGroupTypes.run(t)
}
