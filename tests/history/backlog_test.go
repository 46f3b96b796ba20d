package history

import "testing"

func TestHistory_BacklogsLeaveBySendfileOnThreeNodes(t *testing.T) {
	seed := firstSeed(t, true, func(p *Plan) bool {
		return p.backlog && p.nodes > 1 && len(p.steps) == 2 && p.steps[0].fault.name == "kill the leader"
	})
	runSeed(t, true, seed, sendfileNative, sendfileKafka)
}
