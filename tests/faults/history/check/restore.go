package check

import (
	"cmp"
	"slices"
)

func (r Rollback) stopped() Time { return cmp.Or(r.Stopped, r.To) }

// overlaps reports whether the old brokers may have carried out a request after the backup began. told is zero if the
// request was never confirmed.
func (r Rollback) overlaps(sent, told Time) bool {
	return sent < r.stopped() && (told == 0 || told > r.From)
}

// hosts reports whether a replica group may have a partition. An empty name and anyPartition match everything.
func (c *checker) hosts(replicaGroup string, partition int) bool {
	home, known := c.Homes[partition]
	return replicaGroup == "" || !known || home == replicaGroup
}

// undone reports whether a restore may have discarded a request to a partition.
func (c *checker) undone(partition int, sent, told Time) bool {
	return slices.ContainsFunc(c.Rollbacks, func(r Rollback) bool {
		return c.hosts(r.ReplicaGroup, partition) && r.overlaps(sent, told)
	})
}

// lasts reports whether a request was confirmed, and no restore can have discarded it.
func (c *checker) lasts(partition int, sent, told Time) bool {
	return told != 0 && !c.undone(partition, sent, told)
}

// storedBy returns the first time at which m was known to be in the log, or zero. A delivery counts only if m is
// stored at most once, since it may otherwise be of another copy.
func (c *checker) storedBy(m *Message) (t Time) {
	if m.Outcome == Confirmed && !m.Abandoned {
		t = m.Answered
	}
	if c.promisedOnce(m) {
		for _, j := range c.deliveries[m.ID()] {
			t = min(cmp.Or(t, j.Started), j.Started)
		}
	}
	return t
}

// rolledBack reports whether a restore may have discarded what m's producer was told. A backup has the prepared
// transactions too.
func (c *checker) rolledBack(m *Message) bool {
	if len(c.Rollbacks) == 0 {
		return false
	}
	safe, partition := c.storedBy(m), m.told().Partition
	if m.Outcome == Confirmed {
		safe = min(cmp.Or(safe, m.Answered), m.Answered)
	}
	if jobs := c.deliveries[m.ID()]; partition == anyPartition && len(jobs) > 0 && c.promisedOnce(m) {
		return slices.ContainsFunc(jobs, func(j *Job) bool { return c.undone(j.At.Partition, m.Sent, safe) })
	}
	return c.undone(partition, m.Sent, safe)
}

// deliveryUndone reports whether j may have come from a part of the log that a restore discarded.
func (c *checker) deliveryUndone(j *Job, m *Message) bool {
	return slices.ContainsFunc(c.Rollbacks, func(r Rollback) bool {
		if !c.hosts(r.ReplicaGroup, j.At.Partition) || !r.overlaps(j.WorkerStarted, j.Started) {
			return false
		}
		redrivenThen := func(q RedriveRequest) bool { return r.overlaps(q.Sent, q.Told) }
		return r.overlaps(m.Sent, c.storedBy(m)) || (c.ofCopy[j] && slices.ContainsFunc(c.Redrives, redrivenThen))
	})
}
