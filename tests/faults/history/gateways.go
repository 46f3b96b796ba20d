package history

import (
	"math/rand/v2"
	"slices"
)

const gatewayDice = 60

// gatewayPlan has the clients that AddGateways has added. They begin with an earlier topic; see recreation.go.
type gatewayPlan struct {
	producers         []*producerPlan
	groups            []*groupPlan
	earlierPartitions int
}

// AddGateways adds clients of HTTP, RocketMQ and share groups, which know only a follower. Each gateway has a work queue
// of its own, so that no other can make up for messages that it misses. Plans with a spread topic or a backlog stay as
// they are.
func (p *Plan) AddGateways() {
	if p.spread() || p.backlog {
		return
	}
	d := dice{rand.New(rand.NewPCG(p.Seed, gatewayDice))}
	p.gateways = &gatewayPlan{earlierPartitions: oneOf(d, max(p.partitions-1, 1), p.partitions, p.partitions+2)}
	for _, driver := range []*driver{httpClient, httpClient, rocketProducer} {
		producer := p.addLateProducer(d, driver)
		producer.viaFollower = p.nodes > 1
		p.gateways.producers = append(p.gateways.producers, producer)
	}
	p.gateways.producers[1].user = p.gateways.producers[0].name // so that their requests share a producer

	rocketWorker := oneOf(d, rocketSimpleConsumer, rocketPushConsumer)
	for _, workers := range [][]*driver{{httpClient, httpClient}, {rocketWorker}, {shareWorker}} {
		g := p.addGroup(d, workers[0])
		g.kind, g.workers, g.outlivesATopic = sharedGroup, nil, true
		for _, driver := range workers {
			w := p.newClient(d, driver, nil) // with one handler
			w.viaFollower = p.nodes > 1
			if driver == shareWorker {
				w.options["metadata_ms"] = "1000"
			}
			g.workers = append(g.workers, w)
		}
		p.addFailures(d, g)
		p.gateways.groups = append(p.gateways.groups, g)
	}
}

func (p *gatewayPlan) hasProducer(producer *producerPlan) bool {
	return p != nil && slices.Contains(p.producers, producer)
}
