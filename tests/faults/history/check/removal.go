package check

import (
	"slices"
	"strconv"
	"time"
)

// longRetention outlasts any run.
const longRetention = time.Hour

// lane is the messages of one key in one partition.
type lane struct {
	partition int
	key       string
}

// removal returns what may have removed m from a position, in a log that has lost its start up to removed.
func (c *checker) removal(m *Message, at Position, removed map[int]uint64) Excuse {
	trimmed := at.Sequence <= removed[at.Partition]
	switch {
	case trimmed && c.purged(m, at):
		return byPurge
	case trimmed && c.mayExpire(m):
		return byRetention
	case c.Compacted && m.Key != "" && c.newest[lane{at.Partition, m.Key}] > at.Sequence:
		return byCompaction
	}
	return noExcuse
}

// removable reports whether the leader was allowed to remove m from a position.
func (c *checker) removable(m *Message, at Position) bool {
	return c.removal(m, at, c.Removed) != noExcuse
}

// excuseRemoval reports whether m may be missing from the log. If nobody saw its position, it uses up a vacant one.
func (c *checker) excuseRemoval(m *Message) bool {
	if c.removed[m] {
		return true
	}
	for _, at := range c.positions.candidates(m) {
		e := c.removal(m, at, c.Removed)
		if c.excuse(e, e != noExcuse && (c.positions.owner[at] != "" || c.positions.takeVacant())) {
			c.removed[m] = true
			return true
		}
	}
	return false
}

// purged reports whether a position is gone, and within a purge that had not ended when m was sent.
func (c *checker) purged(m *Message, at Position) bool {
	return at.Sequence <= c.Removed[at.Partition] && slices.ContainsFunc(c.Purges, func(p Purge) bool {
		return p.covers(at) && (p.Told == 0 || m.Sent < p.Told)
	})
}

// mayExpire reports whether a retention may still have applied when m was old enough for it.
func (c *checker) mayExpire(m *Message) bool {
	if slices.ContainsFunc(c.Views, func(v View) bool { return v.Name == CleanupPolicy && v.Value == "compact" }) {
		return false // no change takes "delete" from the policy of a topic with a retention
	}
	setting := Setting{Name: RetentionMs}
	return slices.ContainsFunc(valuesSince(c.Changes, setting, m.Sent), func(value string) bool {
		ms, _ := strconv.ParseInt(value, 10, 64)
		if ms <= 0 || ms >= longRetention.Milliseconds() {
			return false
		}
		// The other replica groups of a spread topic learn of a change after the client.
		old := m.Sent + Time(ms)*time.Millisecond - clockSlack
		return c.Spread || slices.Contains(valuesSince(c.Changes, setting, old), value)
	})
}
