package history

import "testing"

func TestHistory_BacklogsLeaveBySendfileOnThreeNodes(t *testing.T) {
	t.Parallel()
	programs, err := Build(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(programs.Close)
	seed := firstSeed(t, true, func(p *Plan) bool {
		return p.backlog && p.nodes > 1 && len(p.steps) == 2 && p.steps[0].fault.name == "kill the leader"
	})
	r, err := programs.Run(t.Context(), NewPlan(seed, true), 0)
	if err != nil {
		t.Fatal(err)
	}
	if t.Log(r); len(r.Violations) > 0 || r.Sendfile.Native == 0 || r.Sendfile.Kafka == 0 {
		t.Fail()
	}
}
