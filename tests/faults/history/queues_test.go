package history

import (
	"slices"
	"testing"
)

var keyedRedrive = inProduction(func(p *Plan) bool {
	g := p.redriven
	if g == nil || !g.byKey || g.late || p.backlog {
		return false
	}
	another := slices.ContainsFunc(p.groups, func(o *groupPlan) bool { return o != g && o.native() })
	viaFollower := slices.ContainsFunc(g.workers, func(w clientPlan) bool { return w.viaFollower })
	return another && p.hasKafkaGroups() && viaFollower && p.killsTheLeaderOfThree()
}, keyedJobs, keyedRetry, redriven, copySkipped)

func TestHistory_OrderPerKeyAndARedriveToOneGroupSurviveLeaderKills(t *testing.T) {
	keyedRedrive.run(t)
}
