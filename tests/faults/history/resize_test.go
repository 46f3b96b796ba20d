package history

import (
	"slices"
	"testing"
)

var growthAndPurge = inProduction(func(p *Plan) bool {
	grows := p.steps[0].change == growths[0] // early, so that the producers have time to use the partitions
	purges := slices.ContainsFunc(p.steps, func(s *step) bool { return slices.Contains(purges, s.change) })
	return grows && purges && p.killsTheLeaderOfThree() && p.groups[0].kind == offsetGroup && !p.mayTrim() &&
		!p.suffers("restore an older backup") && p.steps[0].fault != noFault && !p.ordersKeys()
}, grownInAFault, inAddedPartition, purged).tryFirst(27710)

func TestHistory_GrowthAndPurgesThroughAFollowerKeepEveryPromise(t *testing.T) {
	growthAndPurge.run(t)
}

func TestPlan_AHundredSeedsResizeInEveryWay(t *testing.T) {
	unused := slices.Concat(growths, purges)
	for seed := range uint64(100) {
		for _, s := range NewPlan(seed, false).steps {
			unused = slices.DeleteFunc(unused, func(c *change) bool { return c == s.change })
		}
	}
	for _, c := range unused {
		t.Errorf("no plan has %q", c.name)
	}
}
