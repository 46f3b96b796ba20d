package history

import (
	"slices"
	"testing"
)

var compactedTopic = inProduction(func(p *Plan) bool {
	return p.survivors != nil && p.hasKafkaTransactions() && p.killsTheLeaderOfThree() &&
		!p.mayTrim() && !p.suffers("restore an older backup") && !p.has(compaction) &&
		slices.Contains(purges, p.steps[0].change)
}, compactedAway, survivorJobs, kafkaAborted)

func TestHistory_ACompactedTopicKeepsItsPromisesOnThreeNodes(t *testing.T) {
	compactedTopic.run(t)
}
