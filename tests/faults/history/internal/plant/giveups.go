package plant

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// misdirectGiveUps moves the operator's requests to dead-letter: in one round to the end of time, in one to a position
// that no message has, and in one to another group. Nothing then explains the dead letters that they have caused.
func (t *trial) misdirectGiveUps() (faults []fault) {
	t.GiveUps = slices.Clone(t.GiveUps)
	for i := range t.GiveUps {
		switch r := &t.GiveUps[i]; t.round {
		case 0:
			r.Sent, r.Told = 1000*time.Hour, 0
		case 1:
			r.At.Sequence = 1 << 40
		default:
			r.Group += "-other"
		}
	}
	for _, l := range t.Letters {
		rejects := func(j *check.Job) bool { return j.Group == l.Group && j.Result == check.Rejected }
		if len(t.GiveUps) > 0 && l.Reason == "rejected" && !slices.ContainsFunc(t.jobs[l.ID()], rejects) {
			faults = append(faults, fault{check.Blameless, l.Group + " dead-lettered " + l.ID(), false})
		}
	}
	return faults
}
