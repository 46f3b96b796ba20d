package history

import "testing"

var (
	transferInAFlood = inProduction(func(p *Plan) bool {
		return p.floods && len(p.steps) == 2 && p.hasKafkaTransactions() && p.suffers(plannedTransfer.name) &&
			p.killsTheLeaderOfThree()
	}, floodedMessages, sentInAFlood, kafkaCommitted)
	backupInAFlood = inProduction(func(p *Plan) bool {
		return p.floods && p.nodes == 1 && len(p.steps) == 2 && p.producesWith("go-tx") &&
			p.suffers("move by a final backup")
	}, floodedMessages, sentInAFlood)
)

// They saturate the machine, so they run one at a time.
func TestHistory_AFloodOfAnotherTopicBreaksNoPromise(t *testing.T) {
	for name, s := range map[string]*scenario{"transfer and kill": transferInAFlood, "final backup": backupInAFlood} {
		t.Run(name, func(t *testing.T) { runSeed(t, true, s.plan(t).Seed, s.events...) })
	}
}
