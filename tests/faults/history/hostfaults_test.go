package history

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"time"
)

// hostEvents are what a scenario must require to keep its plan's host faults.
var hostEvents = []event{
	loggedToAFullPipe, stormHandshakes, clocksShifted, wrongClocksPassedOver, clocksCorrected, delayedThroughAShift,
}

var troubledHosts = inProduction(func(p *Plan) bool {
	clock, e, found := findEpisode[clockShift](p)
	return found && len(p.episodes) == 3 && len(p.steps) == 2 && p.killsTheLeaderOfThree() && !p.backlog && !p.wide &&
		len(p.diskSteps()) == 0 && p.redriven == nil && e.first == 0 && e.last == 1 &&
		clock.by > agingRetention && clock.follower == 0 && !clock.shiftedDown
}, hostEvents...).tryFirst(102034)

func TestHistory_AWrongClockAStalledLogAndAHandshakeStormCostNothing(t *testing.T) {
	troubledHosts.run(t)
}

func TestBuild_OnlyATestBrokerHasTheHooks(t *testing.T) {
	t.Parallel()
	programs := sharedPrograms(t)
	if err := programs.buildShiftableBroker(t.Context()); err != nil {
		t.Fatal(err)
	}
	for program, want := range map[string]bool{"mortard": false, shiftableBroker: true} {
		binary, err := os.ReadFile(programs.path(program))
		for _, variable := range []string{clockVariable, tinyRunsVariable, tinyTablesVariable, tinyBudgetsVariable} {
			if got := bytes.Contains(binary, []byte(variable)); err != nil || got != want {
				t.Errorf("%s knows %s: %v, want %v (%v)", program, variable, got, want, err)
			}
		}
	}
}

func TestPlan_SeedsCoverEveryKindOfClockShift(t *testing.T) {
	var seen []string
	for seed := range uint64(300) {
		p := NewPlan(seed, true)
		c, e, found := findEpisode[clockShift](p)
		if !found {
			continue
		}
		if p.firstRetention() != agingRetention || p.mayTrim() {
			t.Fatalf("seed %d would not notice an early removal:\n%s", seed, p)
		}
		during := func(name string) bool {
			return slices.ContainsFunc(p.steps[e.first:e.last+1], func(s *step) bool { return s.fault.name == name })
		}
		for kind, has := range map[string]bool{
			"seconds ahead": c.by > 0 && c.by < time.Minute, "a year ahead": c.by == 365*day,
			"seconds behind": c.by < 0 && c.by > -time.Minute, "hours behind": c.by < -time.Hour,
			"standalone": p.nodes == 1,
			"leader":     p.nodes > 1 && c.follower == 0, "follower": p.nodes > 1 && c.follower > 0,
			"running": !c.shiftedDown, "restarted": c.shiftedDown, "corrected while down": c.correctedDown,
			"transfer": during(plannedTransfer.name), "kill": during("kill the leader"),
		} {
			if has && !slices.Contains(seen, kind) {
				seen = append(seen, kind)
			}
		}
	}
	if len(seen) != 12 {
		t.Errorf("the seeds have only %q", seen)
	}
}
