package history

import "testing"

// runRocketMQ runs a seed in which the leader is killed under the listener's producer and its ordered work queue.
func runRocketMQ(t *testing.T, wanted func(producer *producerPlan, g *groupPlan) bool) {
	seed := firstSeed(t, true, func(p *Plan) bool {
		g := p.groups[len(p.groups)-1]
		return p.usesRocketMQ() && !p.hasKafkaTransactions() && !p.compacted && p.killsTheLeaderOfThree() &&
			len(p.steps) == 2 && g.byKey && wanted(p.producers[len(p.producers)-1], g)
	})
	runSeed(t, true, seed, rocketSends, rocketJobs, keyedJobs)
}

func TestHistory_RocketMQSendsThroughAFollowerSurviveALeaderKill(t *testing.T) {
	runRocketMQ(t, func(producer *producerPlan, g *groupPlan) bool {
		return producer.viaFollower && g.workers[1].driver == rocketSimpleConsumer
	})
}

func TestHistory_RocketMQPushConsumersSurviveCrashesAndALeaderKill(t *testing.T) {
	runRocketMQ(t, func(_ *producerPlan, g *groupPlan) bool { return g.workers[0].viaFollower && g.has(crashes) })
}
