package history

import (
	"slices"
	"testing"
)

var attendedQueue = inProduction(func(p *Plan) bool {
	g := p.attended()
	return g != nil && len(p.steps) <= 3 && p.killsTheLeaderOfThree() && !p.backlog && !p.wide &&
		len(p.diskSteps()) == 0 && p.redriven == nil && !p.mayTrim() && !p.compacted && !p.limited &&
		!slices.ContainsFunc(p.steps, func(s *step) bool { return s.fault.alone || slices.Contains(purges, s.change) })
}, retriedNow, deadLetteredNow).tryFirst(3740)

func TestHistory_AnOperatorRetriesAndDeadLettersThroughALeaderKill(t *testing.T) {
	attendedQueue.run(t)
}
