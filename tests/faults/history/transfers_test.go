package history

import (
	"slices"
	"testing"
)

var rocketTransfer = inProduction(func(p *Plan) bool {
	g := p.groups[len(p.groups)-1]
	other := func(w clientPlan) bool { return w.driver.port != rocketMQPort }
	limited := func(c *producerPlan) bool { return c.driver == rocketProducer && c.quota > 0 }
	return p.steps[0].fault == plannedTransfer && p.producers[0].driver == goClient && p.grows() && g.byKey &&
		!slices.ContainsFunc(g.workers, other) && slices.ContainsFunc(p.producers, limited)
}, straddled, declined, rocketJobs).tryFirst(8800)

func TestHistory_RocketMQKeepsOrderThroughATransferAndStoresNothingRefused(t *testing.T) {
	rocketTransfer.run(t)
}
