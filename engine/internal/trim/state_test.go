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
		for _, s := range history[len(history)-1].Steps(m, true) {
			history, copied = append(history, s), append(copied, max(copied[len(copied)-1], m.First))
		}
		if s := history[len(history)-1]; !s.Settled(false) || s.Local() != s.Trim || s.Trim < max(m.First, m.Start) {
			t.Fatalf("%+v leaves %+v", m, s)
		}
	}
	for i, meta := range history {
		for k, own := range history {
			s := State{meta.Trim, meta.Plan, own.Receipt}
			first := s.Leading(false)
			if first > max(copied[k], s.Start) || first < s.Local() || i == k && first < s.Trim {
				t.Errorf("%+v with parcels up to %d begins at %d", s, copied[k], first)
			}
			// The result has to last, also when a backup takes it to a cluster.
			settled := s.Steps(Move{}, false)[3]
			if !settled.Settled(true) || settled.Local() != first || settled.Leading(true) != first {
				t.Errorf("%+v begins at %d, but settles as %+v", s, first, settled)
			}
		}
	}
}

func TestState_ATrimOfAnEarlierReleaseIsUnconditional(t *testing.T) {
	for step, s := range (State{Trim: 5}).Steps(Move{First: 10}, true) {
		for _, trim := range []wal.Sequence{8, 12} {
			s.Trim = max(s.Trim, trim)
			if s.Trim == trim && s.Local() != trim {
				t.Errorf("after step %d, %+v begins at %d", step+1, s, s.Local())
			}
		}
	}
}
