package check

import (
	"cmp"
	"slices"
)

// RedriveRequest is one run of the command that redrives all dead letters of Group to it alone. Without Told its
// outcome is unknown.
type RedriveRequest struct {
	Group string
	// Partial is set if it selects only the oldest dead letters of one key.
	Partial bool
	// Ended is when the command exited, with or without success.
	Sent, Told, Ended Time
}

// getsCopies reports whether g may get the copies that were redriven to the group called target.
func (c *checker) getsCopies(g *Group, target string) bool {
	return g.Name == target || (g.ByOffset && c.KafkaSeesCopies)
}

// isOfCopy reports whether j ran a redriven copy. If the log no longer tells, a redrive must have preceded it, with a
// dead letter of an earlier position, unless a restore may have discarded that.
func (c *checker) isOfCopy(j *Job, g *Group) bool {
	if e := c.entries[j.At]; e.ID() == j.ID() {
		return e.RedrivenTo != ""
	}
	return slices.ContainsFunc(c.Redrives, func(r RedriveRequest) bool {
		if r.Sent > j.Started || !c.getsCopies(g, r.Group) {
			return false
		}
		original := func(o *Job) bool {
			return o.At.Sequence < j.At.Sequence || (c.copiesMayMove(j.ID()) && o.At.Partition != j.At.Partition)
		}
		return c.letteredBefore(r.Group, j.ID(), j.At) ||
			(c.undone(j.At.Partition, r.Sent, r.Told) && slices.ContainsFunc(c.deliveries[j.ID()], original))
	})
}

func (c *checker) letteredBefore(group, id string, at Position) bool {
	return slices.ContainsFunc(c.lettersOf[id], func(l Letter) bool {
		return l.Group == group && c.follows(l, at)
	})
}

// redrivesSince counts the redrives of a group that had not ended at t, by whether their progress is sure to be kept.
func (c *checker) redrivesSince(group string, t Time) (confirmed, inDoubt int) {
	for _, r := range c.Redrives {
		switch {
		case r.Group != group || cmp.Or(r.Ended, r.Told, endOfTime) < t:
		case c.lasts(anyPartition, r.Sent, r.Told):
			confirmed++
		default:
			inDoubt++
		}
	}
	return confirmed, inDoubt
}

// checkCopies requires each stored copy to follow a dead letter and a request, in the partition of its key.
func (c *checker) checkCopies() {
	for _, e := range c.Log {
		m := c.sent[e.ID()]
		if e.RedrivenTo == "" || m == nil {
			continue
		}
		asked := slices.ContainsFunc(c.Redrives, func(r RedriveRequest) bool {
			return r.Group == e.RedrivenTo && c.positions.reached(e.At.Partition, r.Sent) < e.At.Sequence
		})
		if !asked || !c.letteredBefore(e.RedrivenTo, m.ID(), e.At) {
			c.report(Phantom, "%s was redriven to %s without a dead letter or a request", m, e.At)
		}
		if from := c.positions.of[m.ID()]; c.promisedOnce(m) && len(from) > 0 && from[0].Partition != e.At.Partition &&
			!c.excuse(rehashed, c.movedAfterGrowth(e)) {
			c.report(Misplaced, "%s was redriven from %s to %s", m, from[0], e.At)
		}
	}
}

// checkRedrives requires each dead letter that a confirmed redrive found to come back once, and to be finished. Each
// redrive with an unknown outcome may add a copy.
func (g *groupChecker) checkRedrives(m *Message) {
	copies, expected, spare := g.redrivenCopies(m), 0, 0
	for _, l := range g.letters[m.ID()] {
		confirmed, inDoubt := g.redrivesSince(g.Name, l.Written-clockSlack)
		first := min(confirmed+inDoubt, 1)
		expected, spare = expected+first, spare+min(confirmed, 1)+inDoubt-first
		g.checkRedriven(m, l, copies)
	}
	if n := len(copies); n > expected && len(g.letters[m.ID()]) > 0 && !g.excuse(redrivenAgain, n <= expected+spare) {
		g.report(Duplicate, "%s was redriven for %s to %v, but redrives explain %d", m, g.Name, copies, expected+spare)
	}
	for _, at := range copies {
		if !g.finishedAt(m, at) && !g.excuse(purgedUnread, g.purged(m, at)) {
			g.report(Unfinished, "%s has not finished the redriven %s at %s", g.Name, m, at)
		}
	}
}

// redrivenCopies returns where m has certainly been stored for this group alone.
func (g *groupChecker) redrivenCopies(m *Message) []Position {
	found := filter(g.redriven[m.ID()], func(at Position) bool { return g.entries[at].RedrivenTo == g.Name })
	for _, j := range g.jobs[m.ID()] {
		_, stored := g.entries[j.At]
		if !stored && g.ofCopy[j] && g.promisedOnce(m) && !g.deliveryUndone(j, m) && !slices.Contains(found, j.At) {
			found = append(found, j.At)
		}
	}
	return found
}

// checkRedriven requires a trace of l's copy. Only a purge may remove that before the group has got it.
func (g *groupChecker) checkRedriven(m *Message, l Letter, copies []Position) {
	partition := g.source(m, l).Partition
	if g.copiesMayMove(m.ID()) {
		partition = anyPartition
	}
	found := func(r RedriveRequest) bool {
		return r.Group == g.Name && !r.Partial && l.Seen != 0 && l.Seen <= r.Sent && g.lasts(partition, r.Sent, r.Told)
	}
	later := func(at Position) bool { return g.follows(l, at) }
	ran := func(j *Job) bool { return later(j.At) && g.ofCopy[j] && (g.Compacted || g.removable(m, j.At)) }
	failedAgain := func(o Letter) bool {
		return later(g.letterAt(o)) && !slices.ContainsFunc(g.copies[m.ID()], g.source(m, o).matches)
	}
	if !slices.ContainsFunc(g.Redrives, found) || slices.ContainsFunc(copies, later) ||
		slices.ContainsFunc(g.jobs[m.ID()], ran) || slices.ContainsFunc(g.letters[m.ID()], failedAgain) {
		return
	}
	purged := slices.ContainsFunc(g.Redrives, func(r RedriveRequest) bool {
		unseen := &Message{Sent: max(r.Sent, l.Written-clockSlack), Outcome: Confirmed, At: Position{partition, 0}}
		places := g.positions.candidates(unseen)
		for _, j := range g.deliveries[m.ID()] { // with KafkaSeesCopies, a Kafka group shows the copy's position
			if g.ofCopy[j] && later(j.At) && j.Started >= unseen.Sent {
				places = append(places, j.At)
			}
		}
		return r.Group == g.Name && slices.ContainsFunc(places, func(at Position) bool { return g.purged(unseen, at) })
	})
	if !g.excuse(purgedUnread, purged) {
		g.report(Lost, "the dead letter of %s for %s was not redriven", g.Name, m)
	}
}
