package history

import "testing"

var jobsInAFailover = inProduction(func(p *Plan) bool {
	return p.queuesJobs && len(p.steps) == 2 && p.killsTheLeaderOfThree() && p.suffers(plannedTransfer.name) && !p.wide
}, repeatedIDs, cancelledJobs, limitedJobs)

func TestHistory_IDsCancellationsAndLimitsHoldThroughAKillAndATransfer(t *testing.T) {
	jobsInAFailover.run(t)
}
