package history

import (
	"slices"
	"testing"
)

// onSickDisks wants a plan that has both faults, and the change in the middle of one of them.
func onSickDisks(ofLeader, ofFollower *fault, c *change) func(*Plan) bool {
	return func(p *Plan) bool {
		meanwhile := func(s *step) bool { return s.change == c && (s.fault == ofLeader || s.fault == ofFollower) }
		// The tally finds redriven copies in the final log, so nothing may remove them.
		if c == redrive && (p.compacted || slices.ContainsFunc(purges, p.has)) {
			return false
		}
		return p.suffers(ofLeader.name) && p.suffers(ofFollower.name) && slices.ContainsFunc(p.steps, meanwhile) &&
			p.redriven == nil && !p.mayTrim() && !p.backlog
	}
}

var (
	slowDisks = inProduction(onSickDisks(slowLeader, slowFollower, compaction),
		leaderDelayed, slowReplaced, followerDelayed, compactedInAFault, compactedAway)
	hungDisks = inProduction(onSickDisks(hungLeader, hungFollower, redrive),
		leaderHeld, hungReplaced, followerHeld, redrivenInAFault)
	fullDisks = inProduction(onSickDisks(fullLeader, fullFollower, rotation), leaderFilled, followerFilled, reloaded)
)

func TestHistory_CompactionOnSlowDisksKeepsEveryPromise(t *testing.T) { slowDisks.run(t) }

func TestHistory_ARedriveOnHungDisksKeepsEveryPromise(t *testing.T) { hungDisks.run(t) }

func TestHistory_CertificatesRotateOnFullDisks(t *testing.T) { fullDisks.run(t) }

func requireHalfInProduction(t *testing.T, plans []*Plan) {
	t.Helper()
	if n := len(filter(plans, func(p *Plan) bool { return p.production && p.shards > 1 })); 2*n < len(plans) {
		t.Errorf("only %d of %d plans, from seed %d on, are in production", n, len(plans), plans[0].Seed)
	}
}

func TestPlan_HalfOfAnyRangeOfSeedsIsInProduction(t *testing.T) {
	for _, basic := range []bool{true, false} {
		var plans []*Plan
		for seed := range 60 {
			plans = append(plans, NewPlan(uint64(seed), basic))
			for first := range seed {
				requireHalfInProduction(t, plans[first:])
			}
		}
	}
}

func TestPlan_HalfOfTheSeedsOfCIAreInProduction(t *testing.T) {
	t.Parallel()
	var plans []*Plan
	for _, s := range scenarios.all {
		plans = append(plans, s.plan(t))
		t.Logf("seed %d: %s %q", s.plan(t).Seed, s.plan(t).Summary(), s.events)
	}
	requireHalfInProduction(t, plans)
	requireHalfInProduction(t, interopLap(t))
}

func TestPlan_CIRequiresEveryDiskFaultAndOperationToHit(t *testing.T) {
	for _, e := range []event{
		leaderDelayed, followerDelayed, leaderHeld, followerHeld, leaderFilled, followerFilled,
		redrivenInAFault, grownInAFault, compactedInAFault, reloaded, slowReplaced, hungReplaced,
	} {
		if !slices.ContainsFunc(scenarios.all, func(s *scenario) bool { return slices.Contains(s.events, e) }) {
			t.Errorf("no scenario requires %s", e)
		}
	}
}
