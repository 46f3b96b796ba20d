package history

import (
	"slices"
	"testing"
)

var runFiles = newScenario(func(p *Plan) bool {
	return p.writesOnce() && p.nodes > 1 && len(p.steps) == 2 && p.steps[1].fault.name == "kill the leader" &&
		slices.ContainsFunc(p.producers, func(c *producerPlan) bool { return c.viaFollower })
}, writtenOnce)

func TestHistory_RunsAreWrittenOnceOnThreeNodes(t *testing.T) {
	runFiles.run(t)
}
