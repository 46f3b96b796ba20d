package trim

import (
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

// A node may have any prefix of journal 0 together with any prefix of the partition's journal.
func TestState_NoPairOfJournalsRemovesSegmentsWithoutTheirParcels(t *testing.T) {
	history := []State{{CommittedFirstSeq: 5}}
	copied := []wal.Sequence{5} // how far the parcels reach
	for _, m := range []Request{{FirstToKeep: 10}, {LogStart: 7}, {FirstToKeep: 20}, {LogStart: 25}, {FirstToKeep: 30}} {
		for _, s := range history[len(history)-1].StatesAfterCommitSteps(m, true) {
			history, copied = append(history, s), append(copied, max(copied[len(copied)-1], m.FirstToKeep))
		}
		if s := history[len(history)-1]; !s.IsSettled(false) || s.FirstToKeepLocally() != s.CommittedFirstSeq || s.CommittedFirstSeq < max(m.FirstToKeep, m.LogStart) {
			t.Fatalf("%+v leaves %+v", m, s)
		}
	}
	for i, meta := range history {
		for k, own := range history {
			s := State{meta.CommittedFirstSeq, meta.Plan, own.Receipt}
			first := s.FirstToKeepAsLeader(false)
			if first > max(copied[k], s.LogStart) || first < s.FirstToKeepLocally() || (i == k && first < s.CommittedFirstSeq) {
				t.Errorf("%+v with parcels up to %d begins at %d", s, copied[k], first)
			}
			// The result has to last, also when a backup takes it to a cluster.
			settled := s.StatesAfterCommitSteps(Request{}, false)[3]
			if !settled.IsSettled(true) || settled.FirstToKeepLocally() != first || settled.FirstToKeepAsLeader(true) != first {
				t.Errorf("%+v begins at %d, but settles as %+v", s, first, settled)
			}
		}
	}
}

func TestState_ATrimOfAnEarlierReleaseIsUnconditional(t *testing.T) {
	for step, s := range (State{CommittedFirstSeq: 5}).StatesAfterCommitSteps(Request{FirstToKeep: 10}, true) {
		for _, trim := range []wal.Sequence{8, 12} {
			s.CommittedFirstSeq = max(s.CommittedFirstSeq, trim)
			if s.CommittedFirstSeq == trim && s.FirstToKeepLocally() != trim {
				t.Errorf("after step %d, %+v begins at %d", step+1, s, s.FirstToKeepLocally())
			}
		}
	}
}
