package check

import (
	"slices"
	"time"
)

// creditWindows is how many windows of messages can be delivered and not started at once: the one that workers hold,
// and one that a leaving worker or a former leader has released.
const creditWindows = 2

const (
	leaseMs = "lease_ms"
	// assumedLease stands in for the lease of a group that has none recorded.
	assumedLease = time.Second
)

// due returns the earliest time at which the group can have received m.
func (g *groupChecker) due(m *Message) Time {
	if g.Checker {
		return max(m.Sent, g.Started)
	}
	return max(m.Sent, g.Started, m.Sent+m.Delay-clockSlack)
}

// mayHaveExpired reports whether the message at a position was due and within credit for a whole lease before until.
func (g *groupChecker) mayHaveExpired(m *Message, at Position, until Time) bool {
	exposed := until - max(g.due(m), g.backloggedUntil(m, at, until))
	leases := valuesSince(g.Changes, Setting{g.Name, leaseMs}, 0)
	return (len(leases) == 0 && exposed >= assumedLease) || slices.ContainsFunc(leases, func(ms string) bool {
		lease, err := time.ParseDuration(ms + "ms")
		return err == nil && exposed >= lease
	})
}

// hits reports whether d hit the group and the partition after m was due, and began before until.
func (g *groupChecker) hits(d Disturbance, m *Message, partition int, until Time) bool {
	return (d.Group == "" || d.Group == g.Name) && d.From <= until && d.To >= g.due(m) &&
		(g.hosts(d.ReplicaGroup, partition) || d.ReplicaGroup == g.Gateway)
}

// disturbances returns those that hit m and can cost an attempt.
func (g *groupChecker) disturbances(m *Message, partition int, until Time) []Disturbance {
	return filter(g.Disturbances, func(d Disturbance) bool { return d.Attempts > 0 && g.hits(d, m, partition, until) })
}

// chargeable returns how many attempts disturbances can have cost the message at a position.
func (g *groupChecker) chargeable(m *Message, at Position, until Time) (attempts int) {
	waited := g.backloggedUntil(m, at, until)
	for _, d := range g.disturbances(m, at.Partition, until) {
		if d.To >= waited {
			attempts += d.Attempts
		}
	}
	return attempts
}

// backloggedUntil returns a time before which no worker can have held the message at a position. A partition's first
// deliveries are in order, so it was out of reach while the messages before it that had yet to start filled all credit.
// If a restore has discarded the time until, other messages may have taken the sequences before it since.
func (g *groupChecker) backloggedUntil(m *Message, at Position, until Time) Time {
	if m.Delay > 0 {
		return 0
	}
	byKey := g.Shared && slices.Contains(valuesSince(g.Changes, Setting{g.Name, Ordered}, 0), "true")
	wasDiscarded := g.undone(at.Partition, until, until)
	var ahead, sameKey []Time
	for _, j := range g.untroubled {
		switch {
		case j.At.Partition != at.Partition || j.At.Sequence >= at.Sequence:
		case wasDiscarded && g.sent[j.ID()].Answered > until:
		case !byKey || j.Key == "":
			ahead = append(ahead, j.Started)
		case j.Key == m.Key: // messages that wait for other keys can be overtaken
			sameKey = append(sameKey, j.Started)
		}
	}
	return max(nthLatest(ahead, creditWindows*g.Credit), nthLatest(sameKey, creditWindows))
}

// isUntroubled reports whether j is the only delivery of its message, which thus never waited for a retry or a delay.
func (g *groupChecker) isUntroubled(j *Job) bool {
	id := j.ID()
	m := g.sent[id]
	return m != nil && m.Delay == 0 && j.Attempt == 1 && j.Result == Succeeded &&
		len(g.jobs[id]) == 1 && len(g.letters[id]) == 0 && g.positions.owner[j.At] == id
}

// nthLatest sorts times, and returns the nth from the end, or zero.
func nthLatest(times []Time, n int) Time {
	if n == 0 || n > len(times) {
		return 0
	}
	slices.Sort(times)
	return times[len(times)-n]
}
