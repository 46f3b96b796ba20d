package history

import (
	"slices"
	"testing"
)

// Both seeds have a native group and a Kafka group, on three nodes with two shards.
func TestHistory_KafkaTransactionsAreAtomicThroughKills(t *testing.T) {
	suitable := func(p *Plan) bool {
		return p.hasKafkaTransactions() && p.nodes > 1 && p.shards > 1 && p.partitions > 1 && len(p.steps) <= 3 &&
			slices.ContainsFunc(p.groups, func(g *groupPlan) bool { return g.kind == offsetGroup })
	}
	viaFollower := func(c *producerPlan) bool { return c.usesKafkaTransactions() && c.viaFollower }
	leaderKilled := firstSeed(t, true, func(p *Plan) bool {
		return suitable(p) && p.suffers("kill the leader") && slices.ContainsFunc(p.producers, viaFollower)
	})
	producerKilled := firstSeed(t, true, func(p *Plan) bool {
		return suitable(p) && slices.ContainsFunc(p.steps, func(s *step) bool {
			return s.fault.name == "kill a producer" && p.producers[s.pick%len(p.producers)].usesKafkaTransactions()
		})
	})
	runSeeds(t, true, slices.Compact([]uint64{leaderKilled, producerKilled})...)
}
