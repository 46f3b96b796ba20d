package check

import "slices"

// Once partitions are added, a redriven copy follows its key to another partition. Sequences then no longer tell
// whether a position comes after a dead letter, or which copy a dead letter is of.

// copiesMayMove reports whether the redriven copies of a message may be in another partition than the message.
func (c *checker) copiesMayMove(id string) bool {
	return len(c.Growths) > 0 && len(c.Redrives) > 0 && c.sent[id] != nil && c.sent[id].Key != ""
}

// letterAt returns the position at which a dead letter's message was given up. It names the partition only where that
// matters.
func (c *checker) letterAt(l Letter) Position {
	if c.copiesMayMove(l.ID()) {
		return Position{l.Partition, l.Sequence}
	}
	return Position{anyPartition, l.Sequence}
}

// follows reports whether a redrive of l can have stored its copy at a position. In another partition, that must not
// be where the message itself was.
func (c *checker) follows(l Letter, at Position) bool {
	from := c.letterAt(l)
	if from.Partition == anyPartition || at.Partition == anyPartition || from.Partition == at.Partition {
		return at.Sequence > from.Sequence
	}
	first := c.lettersOf[l.ID()][0]
	return at != c.letterAt(first) && at != c.sent[l.ID()].told() && !slices.Contains(c.copies[l.ID()], at)
}

// movedAfterGrowth reports whether the copy e can have been stored after a request to add partitions.
func (c *checker) movedAfterGrowth(e Entry) bool {
	return c.copiesMayMove(e.ID()) && slices.ContainsFunc(c.Growths, func(g Growth) bool {
		return c.positions.reached(e.At.Partition, g.Sent) < e.At.Sequence
	})
}
