package history

import "testing"

func TestHistory_ACompactedTopicKeepsItsPromisesOnThreeNodes(t *testing.T) {
	runSeeds(t, true, firstSeed(t, true, func(p *Plan) bool {
		return p.survivors && p.nodes > 1 && len(p.steps) == 2 && p.suffers("kill the leader")
	}))
}
