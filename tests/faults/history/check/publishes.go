package check

import (
	"slices"
	"strconv"
)

const (
	maxMessageBytes = "max.message.bytes"
	// recordOverhead is more than a Kafka batch adds to the content of a message.
	recordOverhead = 128
)

// checkPublishes compares what producers were told with the log.
func (c *checker) checkPublishes() {
	for _, m := range c.Messages {
		held := filter(c.positions.of[m.ID()], func(at Position) bool {
			return c.entries[at].ID() == m.ID() || c.removable(m, at)
		})
		if len(held) > 1 && m.Producer.Once && !c.excuse(renumbered, !c.promisedOnce(m)) {
			c.report(Duplicate, "%s was stored at %v", m, held)
		}
		if m.Outcome == Confirmed {
			c.checkStored(m)
		} else if !c.mayFail(m) {
			c.report(GaveUp, "%s failed: %s", m, m.Error)
		}
	}
}

func (c *checker) checkStored(m *Message) {
	copies := c.copies[m.ID()]
	switch {
	case m.Decision == Abort, m.Decision == Undecided, slices.ContainsFunc(copies, m.At.matches):
	case c.excuse(undecided, c.givenUp(m)), c.excuse(restoredPublish, c.rolledBack(m)), c.excuseRemoval(m):
	case len(copies) > 0:
		c.report(Misplaced, "%s was confirmed at %s, but is stored at %v", m, m.At, copies)
	case m.At.exact() && m.At.Sequence <= c.Removed[m.At.Partition]:
		c.report(Lost, "%s was confirmed at %s, and removed against the topic's settings", m, m.At)
	default:
		c.report(Lost, "%s was confirmed at %s, but is not stored", m, m.At)
	}
}

// givenUp reports whether m is a transaction that was dead-lettered. checkLetter decides whether that was right.
func (c *checker) givenUp(m *Message) bool {
	return m.Abandoned && slices.ContainsFunc(c.lettersOf[m.ID()], func(l Letter) bool {
		return l.Reason == reasonUndecided
	})
}

// published reports whether m must have been in the log, and no restore can have discarded it.
func (c *checker) published(m *Message) bool {
	promised := m.Outcome == Confirmed && !c.rolledBack(m) && !c.givenUp(m)
	return m.publishable() && (promised || len(c.positions.of[m.ID()]) > 0)
}

// promisedOnce reports whether m's producer has promised to store it at most once.
func (c *checker) promisedOnce(m *Message) bool {
	meanwhile := func(r *Message) bool {
		return r.Answered > m.Sent && (m.Outcome == Unknown || r.Answered <= m.Answered)
	}
	p := m.Producer
	renumbers := func(r *Message) bool {
		return meanwhile(r) &&
			(p.RenumbersAfterRefusal || (p.RenumbersFirstBatches && c.firstOfItsKey(r) && !c.apart(r, m)))
	}
	return p.Once && !slices.ContainsFunc(c.refusals[p], renumbers)
}

// apart reports whether m is known to be in another partition than the one that refused r. A client is not told that
// partition, but its other messages with r's key show it, unless added partitions may have moved the key.
func (c *checker) apart(r, m *Message) bool {
	places := c.positions.of[m.ID()]
	if r.Key == "" || len(c.Growths) > 0 || len(places) == 0 {
		return false
	}
	for _, o := range c.Messages {
		if home := c.positions.of[o.ID()]; o.Producer == r.Producer && o.Key == r.Key && len(home) > 0 {
			return slices.ContainsFunc(places, func(at Position) bool { return at.Partition != home[0].Partition })
		}
	}
	return false
}

// firstOfItsKey reports whether m may be its producer's first in its partition.
func (c *checker) firstOfItsKey(m *Message) bool {
	return !slices.ContainsFunc(c.Messages, func(o *Message) bool {
		return o.Producer == m.Producer && o.Key == m.Key && o.Sent < m.Sent && o.Outcome == Confirmed
	})
}

// mayFail reports whether m may end without a confirmation.
func (c *checker) mayFail(m *Message) bool {
	switch {
	case m.Outcome == Refused:
		return m.Oversized || c.excuse(sharedRefusal, m.Producer.SharesRefusals && c.besideTooMuch(m))
	case m.Outcome == Unknown, !m.Producer.Persistent:
		return true
	case m.Outcome == Leaderless:
		return c.excuse(noLeader, c.leaderInDoubt(m))
	}
	inFlight := func(r Rollback) bool { return m.Sent < r.To && m.Answered > r.From }
	return c.excuse(failedInRestore, slices.ContainsFunc(c.Rollbacks, inFlight)) ||
		c.excuse(forgotten, m.Producer.FailsWhenForgotten && c.forgottenInDoubt(m))
}

// besideTooMuch reports whether m's producer had more than the topic's limit in flight together with m.
func (c *checker) besideTooMuch(m *Message) bool {
	bytes := 0
	for _, o := range c.Messages {
		if o.Producer == m.Producer && o.Sent <= m.Answered && (o.Outcome == Unknown || o.Answered >= m.Sent) {
			if o.Oversized {
				return true
			}
			bytes += len(o.Key) + len(o.Header) + len(o.Value) + recordOverhead
		}
	}
	return slices.ContainsFunc(valuesSince(c.Changes, Setting{Name: maxMessageBytes}, m.Sent), func(v string) bool {
		limit, err := strconv.Atoi(v)
		return err == nil && bytes > limit
	})
}

// lastSuccess returns when m's producer sent its last similar message that was confirmed before m was sent.
func (c *checker) lastSuccess(m *Message, similar func(*Message) bool) (sent Time) {
	for _, o := range c.Messages {
		if o.Producer == m.Producer && o.Outcome == Confirmed && o.Answered < m.Sent && similar(o) {
			sent = max(sent, o.Sent)
		}
	}
	return sent
}

// leaderInDoubt reports whether a broker was disturbed between the last success of m's producer and m's failure.
func (c *checker) leaderInDoubt(m *Message) bool {
	since := c.lastSuccess(m, func(*Message) bool { return true })
	return slices.ContainsFunc(c.Disturbances, func(d Disturbance) bool {
		return d.Group == "" && d.From < m.Answered && d.To > since
	})
}

// forgottenInDoubt reports whether a restore discarded an earlier message of m's producer, which has not reached m's
// partition since, and a fault then left open whether m was stored.
func (c *checker) forgottenInDoubt(m *Message) bool {
	since := c.lastSuccess(m, func(o *Message) bool { return m.Key != "" && o.Key == m.Key })
	recent := func(r Rollback) bool { return r.To >= since && r.From < m.Answered }
	discarded := func(e *Message) bool { return e.Producer == m.Producer && e.Sent < m.Sent && c.rolledBack(e) }
	interrupts := func(d Disturbance) bool { return d.Group == "" && d.From > m.Sent && d.From < m.Answered }
	return slices.ContainsFunc(c.Rollbacks, recent) &&
		slices.ContainsFunc(c.Messages, discarded) && slices.ContainsFunc(c.Disturbances, interrupts)
}

// checkProducerOrder requires a producer's confirmed messages to be in order within each partition, and those with the
// same key to be in one partition for each partition count that it can have used.
func (c *checker) checkProducerOrder() {
	type stream struct {
		producer *Producer
		lane
	}
	previous, homes := map[stream]Position{}, map[stream][]int{}
	keyless := map[stream][]*Message{} // of producers that reroute them
	for _, m := range c.Messages {
		places := c.positions.of[m.ID()]
		if !m.Producer.Ordered || m.Outcome != Confirmed || len(places) != 1 {
			continue
		}
		at := places[0]
		if len(c.copies[m.ID()]) == 0 && !c.promisedOnce(m) {
			continue // an earlier copy may have been removed unseen
		}
		partition, key := stream{m.Producer, lane{partition: at.Partition}}, stream{m.Producer, lane{key: m.Key}}
		if before := previous[partition]; before.Sequence > at.Sequence {
			c.report(Reordered, "%s is at %s, but the earlier %s is at %s", m, at, c.positions.owner[before], before)
		}
		c.checkRerouted(m, keyless[partition])
		if m.Key == "" && m.Producer.Reroutes && len(c.Removed) > 1 {
			keyless[partition] = append(keyless[partition], m)
		} else {
			previous[partition] = at
		}
		known := homes[key]
		if i := slices.Index(known, at.Partition); m.Key != "" && (i < 0 || i < len(known)-1) {
			moves := i < 0 && len(known) <= c.growthsDuring(m.Producer, m.Answered)
			if len(known) > 0 && !c.excuse(rehashed, moves || (i >= 0 && m.Producer.AsksFollowers)) {
				c.report(Reordered, "%s is at %s, but its key was in the partitions %v", m, at, known)
			}
			homes[key] = append(slices.DeleteFunc(known, func(p int) bool { return p == at.Partition }), at.Partition)
		}
	}
}

// checkRerouted lets m overtake an earlier message without a key only if both were in flight together.
func (c *checker) checkRerouted(m *Message, earlier []*Message) {
	at := c.positions.of[m.ID()][0]
	for _, o := range earlier {
		before := c.positions.of[o.ID()][0]
		if before.Sequence > at.Sequence && !c.excuse(rerouted, m.Sent < o.Answered) {
			c.report(Reordered, "%s is at %s, but the earlier %s is at %s", m, at, o.ID(), before)
		}
	}
}
