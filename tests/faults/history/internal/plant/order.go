package plant

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

func (t *trial) byKey(g *check.Group) bool {
	return g.Shared && slices.ContainsFunc(t.Changes, func(c check.Change) bool {
		return c.Group == g.Name && c.Name == check.Ordered && c.Value == "true"
	})
}

// stepBack has a second handler work on messages until the next one of their key has started.
func (t *trial) stepBack() (faults []fault) {
	for _, g := range t.Groups {
		if !t.byKey(g) {
			continue
		}
		jobs := slices.DeleteFunc(t.soleJobs(g), func(j *check.Job) bool {
			return j.Key == "" || t.messages[j.ID()].Delay > 0
		})
		for _, j := range jobs {
			next := slices.IndexFunc(jobs, func(o *check.Job) bool {
				return o.Key == j.Key && o.At.Partition == j.At.Partition && o.At.Sequence > j.At.Sequence
			})
			if next < 0 || !t.victims[j.ID()] {
				continue
			}
			again, m := *j, t.messages[j.ID()]
			again.Ended, again.Acknowledged = max(j.Ended, jobs[next].Started)+1, 0
			t.Jobs = append(t.Jobs, &again)
			excusable := t.purgeable(m, &j.At) || t.restoredBetween(m.Sent, again.Ended, &j.At) ||
				t.interrupted(&again) || t.keptATransferWaiting(&again)
			faults = append(faults, fault{check.SteppedBack, g.Name + " repeated " + j.ID(), excusable})
		}
	}
	return faults
}

// interrupted reports whether something other than a transfer may have ended j's lease.
func (t *trial) interrupted(j *check.Job) bool {
	return slices.ContainsFunc(t.Disturbances, func(d check.Disturbance) bool {
		ofTransfer := d.Planned || (d.RoleChange && slices.ContainsFunc(t.Disturbances, func(p check.Disturbance) bool {
			return p.Planned && p.ReplicaGroup == d.ReplicaGroup && p.From <= d.To && d.To <= p.To
		}))
		return (d.Group == "" || d.Group == j.Group) && d.To >= t.messages[j.ID()].Sent && d.From <= j.Ended &&
			!ofTransfer
	})
}

// keptATransferWaiting reports whether j is a share consumer's job that ran for the 8 s that a transfer waits for it.
func (t *trial) keptATransferWaiting(j *check.Job) bool {
	return j.ShareConsumer && slices.ContainsFunc(t.Disturbances, func(d check.Disturbance) bool {
		return d.Planned && max(d.From, j.Started)+8*time.Second <= min(d.To, j.Ended)
	})
}

// reverseLetters turns the dead letters around, so that the copies of each key are in the wrong order.
func (t *trial) reverseLetters() (faults []fault) {
	type lane struct {
		group, key string
		partition  int
	}
	slices.Reverse(t.Letters)
	seen, places := map[lane]bool{}, t.solePlaces()
	for _, l := range t.Letters {
		at := places[l.ID()]
		isCopy := func(e check.Entry) bool { return e.RedrivenTo == l.Group && e.ID() == l.ID() }
		if l.Key == "" || at.Sequence != l.Sequence || !slices.ContainsFunc(t.Log, isCopy) {
			continue
		}
		in := lane{l.Group, l.Key, t.Log[slices.IndexFunc(t.Log, isCopy)].At.Partition}
		if seen[in] && t.victims[l.ID()] {
			faults = append(faults, fault{check.Reordered, l.Group + " redrove " + l.ID(), t.Compacted})
		}
		seen[in] = true
	}
	return faults
}

// growEarlier adds the partitions before any producer has started, so that no key has a reason to move.
func (t *trial) growEarlier() (faults []fault) {
	type stream struct {
		producer *check.Producer
		key      string
	}
	t.Growths = slices.Clone(t.Growths)
	for i := range t.Growths {
		t.Growths[i].Sent, t.Growths[i].Told = 1, 1
	}
	previous, places := map[stream]check.Position{}, t.solePlaces()
	for _, m := range t.Messages {
		at, in := places[m.ID()], stream{m.Producer, m.Key}
		if m.Key == "" || !m.Producer.Ordered || m.Outcome != check.Confirmed {
			continue
		}
		before := previous[in]
		if previous[in] = at; min(before.Sequence, at.Sequence) > 0 && before.Partition != at.Partition &&
			t.victims[m.ID()] {
			faults = append(faults, fault{check.Reordered, m.String(), m.Producer.AsksFollowers})
		}
	}
	return faults
}

// solePlaces returns where the log has the messages that cannot have been stored twice, by id.
func (t *trial) solePlaces() map[string]check.Position {
	places := map[string]check.Position{}
	for _, e := range t.Log {
		p := t.messages[e.ID()].Producer
		if e.RedrivenTo == "" && p.Once && !p.RenumbersAfterRefusal && !p.RenumbersFirstBatches {
			places[e.ID()] = e.At
		}
	}
	return places
}
