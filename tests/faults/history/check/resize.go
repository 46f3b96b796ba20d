package check

import (
	"maps"
	"slices"
)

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

// checkResizes requires confirmed growth and purges to last.
func (c *checker) checkResizes() {
	for _, g := range c.Growths {
		if g.Told != 0 && len(c.Removed) < g.Partitions &&
			!c.excuse(restoredResize, c.undone(anyPartition, g.Sent, g.Told)) {
			c.report(Resized, "the topic has %d partitions, but %d were confirmed", len(c.Removed), g.Partitions)
		}
	}
	for _, p := range c.Purges {
		if p.Told != 0 {
			c.checkPurge(p)
		}
	}
	c.checkEarliest()
}

// checkEarliest requires that only retention and purges move the earliest offset. Some Kafka clients jump to the end
// of the partition if their committed offset is below it.
func (c *checker) checkEarliest() {
	for _, partition := range slices.Sorted(maps.Keys(c.Earliest)) {
		gone := Position{partition, c.Earliest[partition]}
		if gone.Sequence > 0 && !slices.ContainsFunc(c.Purges, func(p Purge) bool { return p.covers(gone) }) &&
			!slices.ContainsFunc(c.Messages, c.mayExpire) {
			c.report(Resized, "partition %d has the earliest offset %d without a purge or retention",
				partition, gone.Sequence)
		}
	}
}

// checkPurge requires purged messages to be gone, and to reach no worker that started later.
func (c *checker) checkPurge(p Purge) {
	undone, stable := c.undone(p.Before.Partition, p.Sent, p.Told), c.stableBound(p)
	mayRemain := func(at Position) bool {
		return !p.covers(at) || c.excuse(restoredResize, undone) ||
			c.excuse(openTransaction, at.Sequence >= stable.Sequence)
	}
	if first := c.Removed[p.Before.Partition] + 1; !mayRemain(Position{p.Before.Partition, first}) {
		c.report(Resized, "a purge before %s was confirmed, but the partition begins at %d", p.Before, first)
	}
	if offset, ok := c.Earliest[p.Before.Partition]; ok && !mayRemain(Position{p.Before.Partition, offset + 1}) {
		c.report(Resized, "a purge before %s was confirmed, but the earliest offset is %d", p.Before, offset)
	}
	for _, j := range c.Jobs {
		if j.WorkerStarted > p.Told && j.At.exact() && !mayRemain(j.At) && !c.excuse(bundled, c.mayBeBundled(j.ID())) {
			c.report(Resized, "%s got %s after a purge before %s was confirmed", j.Worker, j.At, p.Before)
		}
	}
}

// mayBeBundled reports whether a delayed message may have outlived the retention. A purge keeps a bundle of such
// messages if its bound lies among them.
func (c *checker) mayBeBundled(id string) bool {
	m := c.sent[id]
	return m != nil && m.Delay > 0 && c.mayExpire(m)
}

func (p Purge) covers(at Position) bool {
	return at.Partition == p.Before.Partition && at.Sequence < p.Before.Sequence
}

// growthsDuring counts the requests for more partitions that a producer can have noticed between its start and t.
func (c *checker) growthsDuring(p *Producer, t Time) int {
	return len(filter(c.Growths, func(g Growth) bool {
		return g.Sent < t && (g.Told == 0 || g.Told > p.Started || p.AsksFollowers)
	}))
}
