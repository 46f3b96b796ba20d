package history

import "testing"

// rocketScenario kills the leader under the listener's producer and its ordered work queue.
func rocketScenario(production bool, wanted func(producer *producerPlan, g *groupPlan) bool) *scenario {
	return newScenario(func(p *Plan) bool {
		g := p.groups[len(p.groups)-1]
		return p.usesRocketMQ() && !p.hasKafkaTransactions() && !p.compacted && p.killsTheLeaderOfThree() &&
			p.production == production && len(p.steps) == 2 && g.byKey && wanted(p.producers[len(p.producers)-1], g)
	}, rocketSends, rocketJobs, keyedJobs)
}

var (
	rocketSendsViaFollower = rocketScenario(true, func(producer *producerPlan, g *groupPlan) bool {
		return producer.viaFollower && g.workers[1].driver == rocketSimpleConsumer
	})
	rocketCrashes = rocketScenario(false, func(_ *producerPlan, g *groupPlan) bool {
		return g.workers[0].viaFollower && g.has(crashes)
	})
)

func TestHistory_RocketMQSendsThroughAFollowerSurviveALeaderKill(t *testing.T) {
	rocketSendsViaFollower.run(t)
}

func TestHistory_RocketMQPushConsumersSurviveCrashesAndALeaderKill(t *testing.T) {
	rocketCrashes.run(t)
}
