package history

import (
	"slices"
	"testing"
)

func (c *clientPlan) batchesViaFollower() bool {
	return c.driver == goClient && c.options["batches"] == "true" && c.viaFollower
}

var (
	batchSends = inProduction(func(p *Plan) bool {
		batches := func(c *producerPlan) bool { return c.batchesViaFollower() && c.options["idempotent"] == "true" }
		return len(p.steps) <= 3 && p.failsOverInASurge() && slices.ContainsFunc(p.producers, batches)
	})
	batchRuns = newScenario(func(p *Plan) bool {
		return len(p.steps) == 2 && p.failsOverInASurge() && slices.ContainsFunc(p.groups, func(g *groupPlan) bool {
			return g.kind == plainGroup && g.workers[0].batchesViaFollower()
		})
	})
)

func TestHistory_SendBatchAndRunBatchThroughAFollowerKeepEveryPromise(t *testing.T) {
	runScenarios(t, batchSends, batchRuns)
}
