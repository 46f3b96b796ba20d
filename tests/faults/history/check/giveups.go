package check

import "slices"

// GiveUp is an operator's request to dead-letter a message that waits for a retry. If At has no sequence, it is about
// all such messages of the partition. Without Told its outcome is unknown.
type GiveUp struct {
	Group      string
	At         Position
	Sent, Told Time
}

// askedToGiveUp reports whether a request explains the dead letter l of m. The request names its group and position,
// began before it was written, and had not been confirmed when m was sent.
func (g *groupChecker) askedToGiveUp(m *Message, at Position, l Letter) bool {
	written := l.Written + clockSlack
	if len(g.Shifts) > 0 {
		written = l.Seen
	}
	return slices.ContainsFunc(g.GiveUps, func(r GiveUp) bool {
		return r.Group == g.Name && (at.Partition == anyPartition || at.Partition == r.At.Partition) &&
			(r.At.Sequence == 0 || r.At.Sequence == l.Sequence) && r.Sent <= written && (r.Told == 0 || m.Sent < r.Told)
	})
}

// checkGiveUps requires a dead letter for each confirmed request that names a message, unless that was removed first.
func (g *groupChecker) checkGiveUps() {
	for _, r := range g.GiveUps {
		m := g.sent[g.positions.owner[r.At]]
		if r.Group != g.Name || r.Told == 0 || m == nil || len(g.lettersAt(m, r.At)) > 0 {
			continue
		}
		if !g.excuse(restoredAck, g.undone(r.At.Partition, r.Sent, r.Told)) &&
			!g.excuse(purgedUnread, g.purged(m, r.At)) {
			g.report(Lost, "%s has no dead letter for %s, although an operator was told so", g.Name, m)
		}
	}
}
