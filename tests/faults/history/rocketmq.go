package history

import "slices"

// The drivers of the RocketMQ listener are not in the table, because they fit only work queues.
var (
	rocketProducer = &driver{
		name: "rocketmq", port: rocketMQPort, features: delays | spreads, promises: viaGateway, command: goDriver,
	}
	rocketSimpleConsumer = &driver{
		name: "rocketmq-simple", port: rocketMQPort, features: consumes | rejects | spreads | remoteLeases,
		consume: choices{"concurrency": concurrency}, command: goDriver,
	}
	rocketPushConsumer = &driver{
		name: "rocketmq-push", port: rocketMQPort, features: consumes | rejects | spreads,
		consume: choices{"concurrency": concurrency}, command: goDriver,
	}
)

// addRocketMQ gives some plans a further producer and work queue that use the RocketMQ listener.
func (p *Plan) addRocketMQ(d dice) {
	if p.backlog || !d.chance(35) {
		return
	}
	producer := p.addLateProducer(d, rocketProducer)
	g := p.addGroup(d, rocketPushConsumer)
	second := oneOf(d, rocketSimpleConsumer, rocketSimpleConsumer, rocketPushConsumer, goClient)
	g.kind, g.byKey = sharedGroup, d.chance(75)
	g.workers = append(g.workers[:1], p.newClient(d, second, second.consume))
	if d.chance(50) {
		g.special[messageID(producer.name, d.between(1, 20))] = crashes
	}
	p.addFailures(d, g)
}

// addLateProducer adds a producer with its messages, after addTraffic.
func (p *Plan) addLateProducer(d dice, driver *driver) *producerPlan {
	p.addProducer(d, driver)
	producer := p.producers[len(p.producers)-1]
	p.addWaves(d, producer)
	if driver == rocketProducer {
		for _, b := range slices.Concat(producer.waves...) {
			for i := range b {
				b[i].Delay = when(b[i].Key == "", b[i].Delay) // the protocol has no delayed FIFO messages
			}
		}
	}
	return producer
}

func (p *Plan) usesRocketMQ() bool {
	return slices.ContainsFunc(p.producers, func(c *producerPlan) bool { return c.driver == rocketProducer })
}
