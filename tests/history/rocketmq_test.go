package history

import "testing"

func TestHistory_RocketMQClientsKeepEveryPromiseThroughFailovers(t *testing.T) {
	inAFailover := func(wanted func(producer *producerPlan, g *groupPlan) bool) uint64 {
		return firstSeed(t, true, func(p *Plan) bool {
			g := p.groups[len(p.groups)-1]
			return p.usesRocketMQ() && p.nodes > 1 && p.suffers("kill the leader") && len(p.steps) <= 3 && g.byKey &&
				wanted(p.producers[len(p.producers)-1], g)
		})
	}
	runSeeds(t, true,
		inAFailover(func(producer *producerPlan, g *groupPlan) bool {
			return producer.viaFollower && g.workers[1].driver == rocketSimpleConsumer
		}),
		inAFailover(func(_ *producerPlan, g *groupPlan) bool { return g.workers[0].viaFollower && g.has(crashes) }))
}
