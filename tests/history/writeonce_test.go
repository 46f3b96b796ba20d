package history

import (
	"slices"
	"testing"
)

func TestHistory_RunsAreWrittenOnceOnThreeNodes(t *testing.T) {
	t.Parallel()
	programs, err := Build(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(programs.Close)
	seed := firstSeed(t, true, func(p *Plan) bool {
		return p.writesOnce() && p.nodes > 1 && len(p.steps) == 2 && p.steps[1].fault.name == "kill the leader" &&
			slices.ContainsFunc(p.producers, func(c *producerPlan) bool { return c.viaFollower })
	})
	r, err := programs.Run(t.Context(), NewPlan(seed, true), 0)
	if err != nil {
		t.Fatal(err)
	}
	if t.Log(r); len(r.Violations) > 0 || r.WrittenOnce == 0 {
		t.Fail()
	}
}
