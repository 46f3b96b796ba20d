package history

import (
	"context"
	"math/rand/v2"
	"strings"
)

const (
	kafkaHomeDice = 12

	secondaryJobs event = "jobs of Kafka groups on a secondary"
)

// kafkaHomePlan has the Kafka clients of a spread topic. The first replica group is the home, and the other joins it.
type kafkaHomePlan struct {
	producer *producerPlan
	group    *groupPlan
}

// addKafkaHome gives half of the spread topics a Kafka producer and a Kafka group. It has its own dice, so it changes
// no other draw.
func (p *Plan) addKafkaHome() {
	d := dice{rand.New(rand.NewPCG(p.Seed, kafkaHomeDice))}
	if !p.spread() || d.chance(50) {
		return
	}
	libraries := filter(drivers, func(c *driver) bool { return c.has(offsets) && !c.has(costly) })
	p.addProducer(d, oneOf(d, libraries...))
	producer := p.producers[len(p.producers)-1]
	p.addWaves(d, producer)
	p.kafkaHome = &kafkaHomePlan{producer, p.addGroup(d, oneOf(d, libraries...))}
	if w := p.kafkaHome.group.workers[0]; w.driver.name == "franz-go" && d.chance(50) {
		w.options["protocol"] = "consumer" // all have the same options
	}
}

func (p *Plan) dropKafkaHome() {
	if home := p.kafkaHome; home != nil {
		p.producers = filter(p.producers, func(c *producerPlan) bool { return c != home.producer })
		p.groups = filter(p.groups, func(g *groupPlan) bool { return g != home.group })
		p.kafkaHome = nil
	}
}

// offsetsHome returns the replica group that keeps g's offsets for all others, if any.
func (p *Plan) offsetsHome(g *groupPlan) string {
	return when(p.kafkaHome != nil && g.kind == offsetGroup, replicaGroupName(0))
}

// formKafkaCluster makes the replica groups one Kafka cluster.
func (s *deployment) formKafkaCluster(ctx context.Context) error {
	for i, g := range s.groups {
		command := []string{"groups", "join-kafka", g.Name}
		if i == 0 {
			command[1] = "set-home"
		}
		err := retry(ctx, strings.Join(command, " "), func() error {
			_, err := s.Controller.Run(ctx, command...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
