package history

import (
	"slices"
	"testing"
)

// hasPromptWorker reports whether a group that is there from the start has a worker with one of the drivers.
func (p *Plan) hasPromptWorker(drivers ...*driver) bool {
	return slices.ContainsFunc(p.groups, func(g *groupPlan) bool {
		return !g.late && !g.midway && slices.ContainsFunc(g.workers, func(w clientPlan) bool {
			return slices.Contains(drivers, w.driver)
		})
	})
}

var kafkaDelaysInAFailover = inProduction(func(p *Plan) bool {
	compressesViaFollower := func(c *producerPlan) bool {
		return c.driver.name == "franz-go" && c.viaFollower && c.options["idempotent"] == "true" &&
			c.options["compression"] != "none"
	}
	return p.kafkaDelays && len(p.steps) <= 3 && p.killsTheLeaderOfThree() && p.pagesAborts() && !p.wide &&
		slices.ContainsFunc(p.producers, compressesViaFollower) && p.hasPromptWorker(shareWorker) &&
		p.hasPromptWorker(rocketPushConsumer)
}, delayedByKafka, delayedAndAborted, delayedAndCommitted, delayedForShares, delayedForOtherPorts).tryFirst(8554)

func TestHistory_KafkaProducersDelayJobsThroughALeaderKill(t *testing.T) {
	kafkaDelaysInAFailover.run(t)
}
