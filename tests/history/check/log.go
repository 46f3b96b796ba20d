package check

import (
	"slices"
	"strconv"
	"time"
)

// checkLog requires the log to have no holes, and nothing but what was sent.
func (c *checker) checkLog() {
	last, hidden := map[int]uint64{}, c.hidden()
	for _, e := range c.Log {
		p := e.At.Partition
		if want := max(last[p], c.Removed[p]) + 1; e.At.Sequence > want && e.At.Sequence-want <= hidden {
			hidden -= e.At.Sequence - want
		} else if e.At.Sequence < want || e.At.Sequence > want && !c.Compacted {
			c.report(Misplaced, "the log continues with %s instead of sequence %d", e.At, want)
		}
		last[p] = e.At.Sequence
		if m := c.origin(e.Content, "the log at "+e.At.String()); m != nil && !m.publishable() {
			c.report(Phantom, "%s is stored at %s, but it was oversized or never committed", m, e.At)
		}
	}
}

// checkPublishes holds what producers were told against the log.
func (c *checker) checkPublishes() {
	for _, m := range c.Messages {
		copies := c.copies[m.ID()]
		if len(copies) > 1 && c.promisedOnce(m) {
			c.report(Duplicate, "%s is stored at %v", m, copies)
		}
		switch {
		case m.Outcome == Refused && !m.Oversized && !m.Producer.SharesRefusals,
			m.Outcome == Failed && m.Producer.Persistent && !c.rolledBack(m) && !c.forgottenInDoubt(m):
			c.report(GaveUp, "%s failed: %s", m, m.Error)
		case !c.promised(m), slices.ContainsFunc(copies, m.At.matches):
		case c.trimmed(m.At) && (c.mayExpire(m) || c.mayBePurged(m)), c.replaced(m, m.At):
		case len(copies) > 0:
			c.report(Misplaced, "%s was confirmed at %s, but is stored at %v", m, m.At, copies)
		case m.At.Sequence > 0 && m.At.Sequence <= c.Removed[m.At.Partition]:
			c.report(Lost, "%s was confirmed at %s, and removed against the topic's settings", m, m.At)
		default:
			c.report(Lost, "%s was confirmed at %s, but is not stored", m, m.At)
		}
	}
}

// promisedOnce reports whether m's producer has promised to store it at most once.
func (c *checker) promisedOnce(m *Message) bool {
	refusedMeanwhile := func(r *Message) bool {
		return r.Producer == m.Producer && r.Outcome == Refused &&
			r.Answered > m.Sent && (m.Outcome == Unknown || r.Answered <= m.Answered)
	}
	return m.Producer.Once && !(m.Producer.RenumbersAfterRefusal && slices.ContainsFunc(c.Messages, refusedMeanwhile))
}

// forgottenInDoubt reports whether m may fail because a restore discarded an earlier message of its producer, and a
// fault then left open whether m was stored.
func (c *checker) forgottenInDoubt(m *Message) bool {
	discarded := func(e *Message) bool { return e.Producer == m.Producer && e.Sent < m.Sent && c.rolledBack(e) }
	interrupts := func(d Disturbance) bool { return d.Group == "" && d.From > m.Sent && d.From < m.Answered }
	return m.Producer.FailsWhenForgotten &&
		slices.ContainsFunc(c.Messages, discarded) && slices.ContainsFunc(c.Disturbances, interrupts)
}

// trimmed reports whether a message that was confirmed at this position may be among the removed ones.
func (c *checker) trimmed(at Position) bool {
	for partition, removed := range c.Removed {
		if (at.Partition < 0 || at.Partition == partition) && removed >= max(at.Sequence, 1) {
			return true
		}
	}
	return false
}

// reached returns the highest sequence of a partition that was confirmed before t and has lasted. Whatever is sent from
// t on lies beyond it.
func (c *checker) reached(partition int, t Time) (sequence uint64) {
	for _, m := range c.Messages {
		if m.Outcome == Confirmed && m.Answered < t && m.At.Partition == partition && !c.rolledBack(m) {
			sequence = max(sequence, m.At.Sequence)
		}
	}
	return sequence
}

// longRetention outlasts any run.
const longRetention = 24 * time.Hour

// mayExpire reports whether the topic's settings allowed retention to remove m.
func (c *checker) mayExpire(m *Message) bool {
	if slices.ContainsFunc(c.Views, func(v View) bool { return v.Name == CleanupPolicy && v.Value == "compact" }) {
		return false // no change ever makes a topic compacted, so it has been all along
	}
	return slices.ContainsFunc(valuesSince(c.Changes, Setting{Name: RetentionMs}, m.Sent), func(value string) bool {
		ms, _ := strconv.ParseInt(value, 10, 64)
		return ms > 0 && ms < longRetention.Milliseconds()
	})
}

// checkProducerOrder requires a producer's confirmed messages to be in order within each partition, and those with the
// same key to be in one partition.
func (c *checker) checkProducerOrder() {
	type lane struct {
		producer  *Producer
		partition int
	}
	type keyOf struct {
		producer *Producer
		key      string
	}
	previous, homes := map[lane]*Message{}, map[keyOf]int{}
	for _, m := range c.Messages {
		copies := c.copies[m.ID()]
		if !m.Producer.Ordered || m.Outcome != Confirmed || len(copies) != 1 {
			continue
		}
		at := copies[0]
		l, k := lane{m.Producer, at.Partition}, keyOf{m.Producer, m.Key}
		if before := previous[l]; before != nil && c.copies[before.ID()][0].Sequence > at.Sequence {
			c.report(Reordered, "%s is at %s, but the earlier %s is at %v", m, at, before.ID(), c.copies[before.ID()])
		}
		if home, ok := homes[k]; ok && m.Key != "" && home != at.Partition && !c.mayBeRehashed(m) {
			c.report(Reordered, "%s is at %s, but its key was in partition %d", m, at, home)
		}
		previous[l], homes[k] = m, at.Partition
	}
}
