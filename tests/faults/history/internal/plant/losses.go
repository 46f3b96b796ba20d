package plant

import (
	"slices"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// lose takes messages from the log after they were delivered.
func (t *trial) lose() []fault {
	return t.remove(func(e check.Entry) bool { return t.victims[e.ID()] })
}

// loseUnseen also takes their deliveries, so that only the confirmation is left.
func (t *trial) loseUnseen() []fault {
	t.forgetDeliveries()
	return t.lose()
}

// trim moves the start of every partition, in the last round to its end.
func (t *trial) trim() []fault {
	last := map[int]uint64{}
	for _, e := range t.Log {
		last[e.At.Partition] = e.At.Sequence
	}
	for p, end := range last {
		t.Removed[p] += (end - t.Removed[p]) * uint64(t.round+1) / rounds
	}
	return t.remove(func(e check.Entry) bool { return e.At.Sequence <= t.Removed[e.At.Partition] })
}

// remove deletes entries, and returns a fault for each confirmed message that had some and has none left.
func (t *trial) remove(matches func(check.Entry) bool) (faults []fault) {
	before := t.stored()
	t.Log = slices.DeleteFunc(t.Log, matches)
	after := t.stored()
	for _, m := range t.Messages {
		if m.Outcome == check.Confirmed && before[m.ID()] && !after[m.ID()] {
			at := t.position(m)
			excusable := t.restorable(m, at) || t.trimmable(m, at) || t.compactable(m, at)
			faults = append(faults, fault{check.Lost, m.String(), excusable})
		}
	}
	return faults
}

func (t *trial) loseOnFollowers() (faults []fault) {
	leaders := map[check.Position]bool{}
	for _, e := range t.Log {
		leaders[e.At] = true
	}
	for _, r := range t.replicas {
		var kept []check.Entry
		for _, e := range r.Log {
			if !t.victims[e.ID()] || !leaders[e.At] {
				kept = append(kept, e)
				continue
			}
			excusable := t.compactable(t.messages[e.ID()], &e.At) || (t.Compacted && e.RedrivenTo != "")
			faults = append(faults, fault{check.Diverged, r.Node + " lacks " + e.ID(), excusable})
		}
		r.Log = kept
		t.Replicas = append(t.Replicas, r)
	}
	return faults
}

// skip has all groups pass over messages. Unlike a loss, that can be planted among removed messages too.
func (t *trial) skip() (faults []fault) {
	delivered := slices.DeleteFunc(slices.Clone(t.Messages), func(m *check.Message) bool {
		return !t.victims[m.ID()] || m.Outcome != check.Confirmed || len(t.jobs[m.ID()]) == 0
	})
	t.forgetDeliveries()
	stored := t.stored()
	for _, m := range delivered {
		at := t.position(m)
		for _, g := range t.Groups {
			if g.Checker {
				continue
			}
			excusable := !stored[m.ID()] &&
				(g.ByOffset || m.Sent <= g.Created || t.restorable(m, at) || t.purgeable(m, at))
			faults = append(faults, fault{check.Unfinished, g.Name + " has not finished " + m.ID(), excusable})
		}
	}
	return faults
}

func (t *trial) forgetDeliveries() {
	t.Jobs = slices.DeleteFunc(t.Jobs, func(j *check.Job) bool { return t.victims[j.ID()] })
	t.Letters = slices.DeleteFunc(t.Letters, func(l check.Letter) bool { return t.victims[l.ID()] })
	for id, victim := range t.victims {
		if victim {
			delete(t.jobs, id)
		}
	}
}

// stored returns the ids in the log, apart from redriven copies.
func (t *trial) stored() map[string]bool {
	ids := map[string]bool{}
	for _, e := range t.Log {
		ids[e.ID()] = ids[e.ID()] || e.RedrivenTo == ""
	}
	return ids
}

// decline tells the producers of stored messages that those were refused.
func (t *trial) decline() (faults []fault) {
	stored := t.stored()
	t.Messages = slices.Clone(t.Messages)
	for i, m := range t.Messages {
		if t.victims[m.ID()] && stored[m.ID()] {
			declined := *m
			declined.Outcome, t.Messages[i] = check.Declined, &declined
			faults = append(faults, fault{rule: check.Phantom, words: m.String()})
		}
	}
	return faults
}
