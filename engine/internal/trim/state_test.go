package trim

import (
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

// A node may have any prefix of journal 0 together with any prefix of the partition's journal.
func TestState_NoPairOfJournalsRemovesSegmentsWithoutTheirParcels(t *testing.T) {
	history := []State{{Trim: 5}}
	copied := []wal.Sequence{5} // how far the parcels reach
	for _, m := range []Move{{First: 10}, {Start: 7}, {First: 20}, {Start: 25}, {First: 30}} {
		for _, s := range history[len(history)-1].CommitSteps(m, true) {
			history, copied = append(history, s), append(copied, max(copied[len(copied)-1], m.First))
		}
		if s := history[len(history)-1]; !s.IsSettled(false) || s.LocalFirst() != s.Trim || s.Trim < max(m.First, m.Start) {
			t.Fatalf("%+v leaves %+v", m, s)
		}
	}
	for i, meta := range history {
		for k, own := range history {
			s := State{meta.Trim, meta.Plan, own.Receipt}
			first := s.LeaderFirst(false)
			if first > max(copied[k], s.Start) || first < s.LocalFirst() || (i == k && first < s.Trim) {
				t.Errorf("%+v with parcels up to %d begins at %d", s, copied[k], first)
			}
			// The result has to last, also when a backup takes it to a cluster.
			settled := s.CommitSteps(Move{}, false)[3]
			if !settled.IsSettled(true) || settled.LocalFirst() != first || settled.LeaderFirst(true) != first {
				t.Errorf("%+v begins at %d, but settles as %+v", s, first, settled)
			}
		}
	}
}

func TestState_ATrimOfAnEarlierReleaseIsUnconditional(t *testing.T) {
	for step, s := range (State{Trim: 5}).CommitSteps(Move{First: 10}, true) {
		for _, trim := range []wal.Sequence{8, 12} {
			s.Trim = max(s.Trim, trim)
			if s.Trim == trim && s.LocalFirst() != trim {
				t.Errorf("after step %d, %+v begins at %d", step+1, s, s.LocalFirst())
			}
		}
	}
}
