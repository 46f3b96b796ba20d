package history

import "testing"

func TestHistory_ACompactedTopicKeepsItsPromisesOnThreeNodes(t *testing.T) {
	seed := firstSeed(t, true, func(p *Plan) bool {
		return p.survivors != nil && p.hasKafkaTransactions() && p.killsTheLeaderOfThree() && len(p.steps) == 2 &&
			!p.mayTrim() && !p.suffers("restore an older backup")
	})
	runSeed(t, true, seed, compactedAway, survivorJobs, kafkaAborted)
}
