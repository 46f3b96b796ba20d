package history

import (
	"slices"
	"testing"
)

// oldestPeerRelease is 0.9.0, the oldest release that runs in one cluster with the working tree.
const oldestPeerRelease = "f8c48190"

// stallEvents are required of every scenario with stalls.
var stallEvents = []event{leaderStalls, followerStalls, confirmedInAStall, killedInAStall}

func withStalls(wanted func(*Plan) bool, events ...event) *scenario {
	return inProduction(func(p *Plan) bool {
		return p.killsTheLeaderOfThree() && !p.mayTrim() && !p.backlog && !p.wide && wanted(p) &&
			slices.ContainsFunc(p.clients(), func(c clientPlan) bool { return c.viaFollower }) &&
			p.producesWith(goClient.name)
	}, slices.Concat(stallEvents, events)...)
}

var (
	stalledDisks = withStalls(func(p *Plan) bool {
		compactsInAStall := func(s *step) bool { return s.fault == hungLeader && s.change == compaction }
		return slices.ContainsFunc(p.steps, compactsInAStall) && p.suffers("move by a final backup")
	}, leaderHeld, hungReplaced, compactedInAFault, compactedAway).tryFirst(118937)
	stalledMixedCluster = withStalls(func(p *Plan) bool {
		return p.suffers(hungLeader.name) && p.suffers(fullFollower.name) && p.grows() && !p.ordersKeys() &&
			p.redriven != nil
	}, olderNodes, leaderHeld, hungReplaced, followerFilled, grownInAFault, redriven).tryFirst(17944)
)

func TestHistory_StalledDisksKeepEveryPromise(t *testing.T) { stalledDisks.run(t) }

func TestHistory_StalledDisksKeepEveryPromiseInAMixedCluster(t *testing.T) {
	stalledMixedCluster.run(t)
}

func TestPlan_StallsReplaceFaultsThatExist(t *testing.T) {
	for name := range stalledFaults {
		if !slices.ContainsFunc(faults, func(f *fault) bool { return f.name == name }) {
			t.Errorf("no fault is named %q", name)
		}
	}
}
