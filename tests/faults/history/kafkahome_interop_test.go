//go:build interop

package history

import "testing"

func TestInteropHistory_KafkaClientsOfASpreadTopicSurviveTheLossOfTheHome(t *testing.T) {
	t.Parallel()
	for seed := range uint64(maxScenarioSeed) {
		if topologies[seed%uint64(len(topologies))] != (topology{2, 1}) {
			continue
		}
		p := NewPlan(seed, false)
		if p.kafkaHome == nil || !p.production || len(p.steps) > 2 || p.mayTrim() || p.wide || p.usesRocketMQ() {
			continue
		}
		slow := filter(p.clients(), func(c clientPlan) bool { return c.driver.has(costly) || c.driver.has(external) })
		kills := filter(p.steps, func(s *step) bool {
			return s.fault.name == "kill the replica group" && s.replicaGroup == 0
		})
		if len(slow) == 0 && len(kills) > 0 {
			runSeed(t, false, seed, secondaryJobs)
			return
		}
	}
	t.Fatal("no seed has such a plan")
}
