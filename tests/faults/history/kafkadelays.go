package history

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	kafkaDelayDice = 42

	delayedByKafka       event = "jobs delayed by Kafka producers"
	delayedForShares     event = "delayed Kafka jobs of share workers"
	delayedAndAborted    event = "delayed Kafka jobs aborted"
	delayedAndCommitted  event = "delayed Kafka jobs committed"
	delayedForOtherPorts event = "delayed Kafka jobs of HTTP or RocketMQ workers"
)

// addKafkaDelays has the Kafka producers of some plans delay a part of their bursts. In most of those, each message has
// another delay, so that one batch mixes them. It has its own dice, so it changes no other draw.
func (p *Plan) addKafkaDelays() {
	d := dice{rand.New(rand.NewPCG(p.Seed, kafkaDelayDice))}
	if p.compacted || p.has(compaction) || p.backlog || d.chance(40) {
		return
	}
	for _, b := range p.kafkaBursts() {
		if d.chance(60) {
			continue
		}
		p.kafkaDelays = true
		delay, mixed := d.millis(100, 1500), d.chance(75)
		for i := range b {
			if mixed {
				delay = when(d.chance(85), d.millis(100, 1500))
			}
			b[i].Delay = delay
		}
	}
}

func (p *Plan) dropKafkaDelays() {
	p.kafkaDelays = false
	for _, b := range p.kafkaBursts() {
		for i := range b {
			b[i].Delay = 0
		}
	}
}

func (p *Plan) kafkaBursts() (bursts []burst) {
	for _, producer := range p.producers {
		if producer.driver.port == kafkaPort {
			bursts = append(bursts, slices.Concat(producer.waves...)...)
		}
	}
	return bursts
}

// countKafkaDelays counts the messages that Kafka producers have delayed, and the jobs of groups that honor delays.
func (t tally) countKafkaDelays(p *Plan, h *check.History) {
	planned := map[string]bool{}
	for _, m := range slices.Concat(p.kafkaBursts()...) {
		planned[m.ID()] = m.Delay > 0
	}
	for _, m := range h.Messages {
		confirmed := planned[m.ID()] && m.Outcome == check.Confirmed
		t.count(delayedAndAborted, confirmed && m.Decision == check.Abort)
		t.count(delayedAndCommitted, confirmed && m.Decision == check.Commit)
	}
	for _, j := range h.Jobs {
		isNative := func(g *groupPlan) bool { return g.name == j.Group && g.native() }
		if !planned[j.ID()] || !slices.ContainsFunc(p.groups, isNative) {
			continue
		}
		t[delayedByKafka]++
		t.count(delayedForShares, strings.HasSuffix(j.Worker, shareWorker.name))
		t.count(delayedForOtherPorts,
			strings.HasSuffix(j.Worker, "http") || strings.Contains(j.Worker, rocketProducer.name))
	}
}
