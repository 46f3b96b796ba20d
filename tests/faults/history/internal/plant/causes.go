package plant

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// This file decides what may have removed a confirmed message. A nil position is one that the history does not show.

// position returns where m was confirmed, or else where all groups got it.
func (t *trial) position(m *check.Message) *check.Position {
	if m.At.Partition >= 0 && m.At.Sequence > 0 {
		return &m.At
	}
	jobs := t.jobs[m.ID()]
	if len(jobs) == 0 || !m.Producer.Once || m.Producer.RenumbersAfterRefusal ||
		slices.ContainsFunc(jobs, func(j *check.Job) bool { return j.At != jobs[0].At }) {
		return nil
	}
	stored := jobs[0].Started
	if !m.Abandoned {
		stored = min(stored, m.Answered)
	}
	if t.restoredBetween(m.Sent, stored, &jobs[0].At) {
		return nil
	}
	return &jobs[0].At
}

func (t *trial) inReplicaGroup(name string, at *check.Position) bool {
	return name == "" || cmp.Or(t.Homes[at.Partition], name) == name
}

func (t *trial) restoredBetween(from, to check.Time, at *check.Position) bool {
	return slices.ContainsFunc(t.Rollbacks, func(r check.Rollback) bool {
		return t.inReplicaGroup(r.ReplicaGroup, at) && from < cmp.Or(r.Stopped, r.To) && to > r.From
	})
}

func (t *trial) restorable(m *check.Message, at *check.Position) bool {
	return t.restoredBetween(m.Sent, m.Answered, cmp.Or(at, &m.At)) // the producer may know just the partition
}

func (t *trial) trimmable(m *check.Message, at *check.Position) bool {
	for partition, removed := range t.Removed {
		if (at == nil && removed > 0) || (at != nil && at.Partition == partition && at.Sequence <= removed) {
			return t.purgeable(m, at) || t.expirable(m)
		}
	}
	return false
}

func (t *trial) purgeable(m *check.Message, at *check.Position) bool {
	return slices.ContainsFunc(t.Purges, func(p check.Purge) bool {
		return (p.Told == 0 || m.Sent < p.Told) &&
			(at == nil || (at.Partition == p.Before.Partition && at.Sequence < p.Before.Sequence))
	})
}

// expirable reports whether a retention of less than an hour was asked for, and not replaced before m was sent.
func (t *trial) expirable(m *check.Message) (short bool) {
	for _, c := range t.Changes {
		if c.Name != check.RetentionMs {
			continue
		}
		if ms, _ := strconv.ParseInt(c.Value, 10, 64); ms > 0 && ms < time.Hour.Milliseconds() {
			if short = true; c.Told == 0 {
				return true
			}
		} else if c.Told != 0 && c.Told <= m.Sent {
			short = false
		}
	}
	return short
}

func (t *trial) compactable(m *check.Message, at *check.Position) bool {
	return t.Compacted && m.Key != "" && slices.ContainsFunc(t.Log, func(e check.Entry) bool {
		return e.Key == m.Key && e.RedrivenTo == "" &&
			(at == nil || (e.At.Partition == at.Partition && e.At.Sequence > at.Sequence))
	})
}
