package check

import "slices"

// Growth is a request to raise the partition count. Without Told its outcome is unknown.
type Growth struct {
	Partitions int
	Sent, Told Time
}

// Purge is a request to remove the messages of a partition before a position. Without Told its outcome is unknown.
type Purge struct {
	Before     Position
	Sent, Told Time
}

// checkResizes requires confirmed growth and purges to last, and purged messages to reach no worker that started later.
func (c *checker) checkResizes() {
	for _, g := range c.Growths {
		if c.lasts(g.Sent, g.Told) && len(c.Removed) < g.Partitions {
			c.report(Resized, "the topic has %d partitions, but %d were confirmed", len(c.Removed), g.Partitions)
		}
	}
	for _, p := range c.Purges {
		if !c.lasts(p.Sent, p.Told) {
			continue
		}
		p.Before = c.stableBound(p)
		if first := c.Removed[p.Before.Partition] + 1; first < p.Before.Sequence {
			c.report(Resized, "a purge before %s was confirmed, but the partition begins at %d", p.Before, first)
		}
		for _, j := range c.Jobs {
			if j.WorkerStarted > p.Told && j.At.Partition >= 0 && j.At.Sequence > 0 && p.covers(j.At) &&
				!c.mayBeBundled(j.ID()) {
				c.report(Resized, "%s got %s after a purge before %s was confirmed", j.Worker, j.At, p.Before)
			}
		}
	}
}

// mayBeBundled reports whether a delayed message may have outlived the retention. A purge keeps a bundle of such
// messages if its bound lies among them.
func (c *checker) mayBeBundled(id string) bool {
	m := c.sent[id]
	return m != nil && m.Delay > 0 && c.mayExpire(m)
}

// lasts reports whether a request was confirmed, and no restore has discarded it.
func (c *checker) lasts(sent, told Time) bool {
	return told != 0 && !slices.ContainsFunc(c.Rollbacks, func(r Rollback) bool { return told > r.From && sent < r.To })
}

// covers reports whether the purge may apply to a message that a client knows by this position.
func (p Purge) covers(at Position) bool {
	return (at.Partition < 0 || at.Partition == p.Before.Partition) && at.Sequence < p.Before.Sequence
}

// mayBePurged reports whether somebody has asked to remove m.
func (c *checker) mayBePurged(m *Message) bool {
	return slices.ContainsFunc(c.Purges, func(p Purge) bool { return p.covers(m.At) })
}

// mayBeRehashed reports whether m's producer may have known a higher partition count than for its earlier messages.
func (c *checker) mayBeRehashed(m *Message) bool {
	return slices.ContainsFunc(c.Growths, func(g Growth) bool { return g.Sent < m.Answered })
}
