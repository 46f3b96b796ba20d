package history

import (
	"slices"
	"testing"
)

// resizesInATransfer reports whether the plan makes one of the changes while the leader moves, and has another step
// after that.
func (p *Plan) resizesInATransfer(changes []*change) bool {
	return slices.ContainsFunc(p.steps[:len(p.steps)-1], func(s *step) bool {
		return slices.Contains(changes, s.change) && s.fault.name == "transfer leadership"
	})
}

func TestHistory_GrowthAndPurgesThroughAFollowerKeepEveryPromise(t *testing.T) {
	runSeeds(t, true, firstSeed(t, true, func(p *Plan) bool {
		purged := slices.ContainsFunc(p.steps, func(s *step) bool { return slices.Contains(purges, s.change) })
		return len(p.steps) <= 3 && p.resizesInATransfer(growths) && purged && p.groups[0].kind == offsetGroup &&
			slices.ContainsFunc(p.clients(), func(c clientPlan) bool { return c.viaFollower })
	}))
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
