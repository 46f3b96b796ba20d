package history

import (
	"slices"
	"testing"
)

// transactsAcrossShards reports whether a short plan has Kafka transactions and groups, on three nodes with two shards.
func (p *Plan) transactsAcrossShards() bool {
	return p.hasKafkaTransactions() && p.nodes > 1 && p.shards > 1 && p.partitions > 1 && len(p.steps) <= 3 &&
		!p.compacted && p.hasKafkaGroups()
}

var transactionsInALeaderKill = inProduction(func(p *Plan) bool {
	viaFollower := func(c *producerPlan) bool { return c.usesKafkaTransactions() && c.viaFollower }
	return p.transactsAcrossShards() && p.killsTheLeaderOfThree() && slices.ContainsFunc(p.producers, viaFollower) &&
		slices.ContainsFunc(p.groups, (*groupPlan).commitsInTransactions)
}, kafkaCommitted, kafkaAborted, ackedInTransaction)

func TestHistory_KafkaTransactionsAreAtomicThroughALeaderKill(t *testing.T) {
	transactionsInALeaderKill.run(t)
}

var transactionsInAProducerKill = newScenario(func(p *Plan) bool {
	return p.transactsAcrossShards() && slices.ContainsFunc(p.steps, func(s *step) bool {
		return s.fault.name == "kill a producer" && p.producers[s.pick%len(p.producers)].usesKafkaTransactions()
	})
}, kafkaCommitted, kafkaAborted, kafkaInDoubt)

func TestHistory_KafkaTransactionsAreAtomicThroughAProducerKill(t *testing.T) {
	transactionsInAProducerKill.run(t)
}
