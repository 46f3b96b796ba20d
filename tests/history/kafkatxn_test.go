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

func TestHistory_KafkaTransactionsAreAtomicThroughALeaderKill(t *testing.T) {
	viaFollower := func(c *producerPlan) bool { return c.usesKafkaTransactions() && c.viaFollower }
	seed := firstSeed(t, true, func(p *Plan) bool {
		return p.transactsAcrossShards() && p.killsTheLeaderOfThree() && slices.ContainsFunc(p.producers, viaFollower) &&
			slices.ContainsFunc(p.groups, (*groupPlan).commitsInTransactions)
	})
	runSeed(t, true, seed, kafkaCommitted, kafkaAborted, ackedInTransaction)
}

func TestHistory_KafkaTransactionsAreAtomicThroughAProducerKill(t *testing.T) {
	seed := firstSeed(t, true, func(p *Plan) bool {
		return p.transactsAcrossShards() && slices.ContainsFunc(p.steps, func(s *step) bool {
			return s.fault.name == "kill a producer" && p.producers[s.pick%len(p.producers)].usesKafkaTransactions()
		})
	})
	runSeed(t, true, seed, kafkaCommitted, kafkaAborted, kafkaInDoubt)
}
