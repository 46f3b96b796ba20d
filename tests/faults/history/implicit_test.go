package history

import (
	"slices"
	"testing"
)

var lateDeclaration = newScenario(func(p *Plan) bool {
	return p.killsTheLeaderOfThree() && len(p.steps) == 2 && slices.ContainsFunc(p.steps, func(s *step) bool {
		return s.subject != nil && p.declaresLate(s.subject) && s.subject.byKey && s.fault != noFault
	})
}, declaredLate).tryFirst(3904)

func TestHistory_AGroupThatIsDeclaredLateKeepsEveryPromise(t *testing.T) { lateDeclaration.run(t) }
