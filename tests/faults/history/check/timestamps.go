package check

import (
	"slices"
	"time"
)

// Mistimed is the rule that a message's timestamp is the true time at which it was stored.
const Mistimed Rule = "mistimed"

// ShiftSlack is how far the brokers' time may be off while one node has a wrong clock.
const ShiftSlack = 2 * time.Second

// Shift is a period in which the wall clock of one node was wrong.
type Shift struct {
	From, To     Time
	ReplicaGroup string
}

// mistimed reports whether an error in the brokers' time is too large, for a message in a partition between two times.
func (c *checker) mistimed(by time.Duration, partition int, from, to Time) bool {
	shifted := func(s Shift) bool {
		return c.hosts(s.ReplicaGroup, partition) && to >= s.From && from <= s.To
	}
	return by > clockSlack && !c.excuse(shiftedClock, by <= ShiftSlack && slices.ContainsFunc(c.Shifts, shifted))
}

// checkTimestamps applies Mistimed, and requires the timestamps of a partition never to decrease.
func (c *checker) checkTimestamps() {
	previous := map[int]Entry{}
	for _, e := range c.Log {
		m, partition := c.sent[e.ID()], e.At.Partition
		if m == nil || e.Stored == 0 {
			continue
		}
		known := c.knownAt(m, e)
		switch before, found := previous[partition]; {
		case c.mistimed(m.Sent-e.Stored, partition, m.Sent, known):
			c.report(Mistimed, "%s at %s is stamped %v before it was sent", m, e.At, m.Sent-e.Stored)
		case c.mistimed(e.Stored-known, partition, m.Sent, known):
			c.report(Mistimed, "%s at %s is stamped at least %v in the future", m, e.At, e.Stored-known)
		case found && e.Stored < before.Stored:
			c.report(Mistimed, "%s at %s is stamped %v before %s", m, e.At, before.Stored-e.Stored, before.At)
		}
		previous[partition] = e
	}
}

// knownAt returns the first time at which someone knew of an entry.
func (c *checker) knownAt(m *Message, e Entry) Time {
	known := c.Read
	if len(c.Rollbacks) > 0 { // a resend may have taken the same position again
		return known
	}
	if m.Outcome == Confirmed && m.At == e.At && m.Decision == NoTransaction {
		known = min(known, m.Answered)
	}
	for _, j := range c.deliveries[m.ID()] {
		if j.At == e.At {
			known = min(known, j.Started)
		}
	}
	return known
}
