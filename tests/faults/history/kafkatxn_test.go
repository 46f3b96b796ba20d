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

func (c *clientPlan) transactsIn(version string) bool {
	return c.options[transactionVersion] == version
}

var transactionsInALeaderKill = inProduction(func(p *Plan) bool {
	viaFollower := func(c *producerPlan) bool { return c.transactsIn("2") && c.viaFollower }
	commits := func(g *groupPlan) bool { return g.commitsInTransactions() && g.workers[0].transactsIn("2") }
	return p.transactsAcrossShards() && p.killsTheLeaderOfThree() && slices.ContainsFunc(p.producers, viaFollower) &&
		slices.ContainsFunc(p.groups, commits) && p.pagesAborts()
}, kafkaCommitted, kafkaAborted, ackedInTransaction, markersRead)

func TestHistory_KafkaTransactionsAreAtomicThroughALeaderKill(t *testing.T) {
	transactionsInALeaderKill.run(t)
}

var transactionsInAProducerKill = newScenario(func(p *Plan) bool {
	return p.transactsAcrossShards() && slices.ContainsFunc(p.steps, func(s *step) bool {
		return s.fault.name == "kill a producer" && p.producers[s.pick%len(p.producers)].transactsIn("1")
	})
}, kafkaCommitted, kafkaAborted, kafkaInDoubt).tryFirst(28963)

func TestHistory_KafkaTransactionsAreAtomicThroughAProducerKill(t *testing.T) {
	transactionsInAProducerKill.run(t)
}
