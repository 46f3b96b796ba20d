package check

import (
	"slices"
	"time"
)

// clockSlack covers the rounding of the broker's wall clock, and its drift from the recorder's monotonic one.
const clockSlack = 50 * time.Millisecond

// groupChecker applies the rules about one group. Its maps are by message id.
type groupChecker struct {
	*checker
	*Group
	jobs    map[string][]*Job
	letters map[string][]Letter
	// untroubled are the jobs that show how far the group had come; see backloggedUntil.
	untroubled []*Job
}

func (c *checker) checkGroup(group *Group) {
	g := &groupChecker{checker: c, Group: group, jobs: map[string][]*Job{}, letters: map[string][]Letter{}}
	jobs := filter(c.Jobs, func(j *Job) bool { return j.Group == g.Name })
	letters := filter(c.Letters, func(l Letter) bool { return l.Group == g.Name })
	for _, j := range jobs {
		g.jobs[j.ID()] = append(g.jobs[j.ID()], j)
	}
	for _, l := range letters {
		g.letters[l.ID()] = append(g.letters[l.ID()], l)
	}
	g.untroubled = filter(jobs, g.isUntroubled)

	for _, l := range letters {
		g.checkLetter(l)
	}
	for _, j := range jobs {
		if m := c.origin(j.Content, j.Worker); m != nil && !g.Checker {
			g.checkDelivery(j, m)
			g.checkRedelivery(j, m)
			g.checkAttempt(j, m)
		}
	}
	for _, m := range c.Messages {
		if !g.finished(m) {
			g.report(Unfinished, "%s has not finished %s at %s, after %d runs", g.Name, m, m.At, len(g.jobs[m.ID()]))
		}
		if !g.Checker && !g.ByOffset {
			g.checkRedrives(m)
		}
	}
	g.checkGiveUps()
	g.checkOrder()
	g.checkStepsBack()
	g.checkRedriveOrder(letters)
}

// jobsAt returns the group's jobs for m at a position, which need not be exact. Checks have no position.
func (g *groupChecker) jobsAt(m *Message, at Position) []*Job {
	return filter(g.jobs[m.ID()], func(j *Job) bool { return g.Checker || at.matches(j.At) })
}

func (g *groupChecker) lettersAt(m *Message, at Position) []Letter {
	return filter(g.letters[m.ID()], func(l Letter) bool {
		if from := g.letterAt(l); from.Partition != anyPartition && at.Partition >= 0 && from.Partition != at.Partition {
			return false
		}
		return at.Sequence == 0 || l.Sequence == 0 || l.Sequence == at.Sequence
	})
}

// checkDelivery requires a handler to see only what is stored, where it is stored, and not before it is due.
func (g *groupChecker) checkDelivery(j *Job, m *Message) {
	if !g.ByOffset && g.mistimed(m.Sent+m.Delay-j.Started, j.At.Partition, m.Sent, j.Started) {
		g.report(Early, "%s got %s after %v of its delay of %v", j.Worker, m, j.Started-m.Sent, m.Delay)
	}
	switch e, stored := g.entries[j.At]; {
	case !m.publishable():
		g.report(Phantom, "%s got %s, which was refused or never committed", j.Worker, m)
	case e.ID() == m.ID():
		if e.RedrivenTo != "" && !g.getsCopies(g.Group, e.RedrivenTo) &&
			!g.excuse(restoredDelivery, g.deliveryUndone(j, m)) {
			g.report(Redelivered, "%s got %s at %s, which was redriven to %s alone", j.Worker, m, j.At, e.RedrivenTo)
		}
	case !stored && j.At.exact() && (g.removable(m, j.At) || (g.Compacted && g.ofCopy[j])):
	case g.excuse(restoredDelivery, g.deliveryUndone(j, m)):
	case j.At.exact() && j.At.Sequence <= g.Removed[j.At.Partition]:
		g.report(Lost, "%s got %s at %s, which was removed against the topic's settings", j.Worker, m, j.At)
	default:
		g.report(Misplaced, "%s got %s at %s, where the log has %q", j.Worker, m, j.At, e.ID())
	}
}

// checkRedelivery requires a confirmed acknowledgement to be final. A worker that was already running may still hold an
// older delivery of the message, but the broker must not confirm that one too.
func (g *groupChecker) checkRedelivery(j *Job, m *Message) {
	for _, done := range g.jobs[m.ID()] {
		if done == j || done.At != j.At || done.Acknowledged == 0 ||
			max(j.Started, j.Acknowledged) <= done.Acknowledged {
			continue
		}
		held := max(j.WorkerStarted, j.Acknowledged) <= done.Acknowledged
		if g.durable(done) && !g.excuse(staleDelivery, held) {
			g.report(Redelivered, "%s got %s after the confirmed acknowledgement of %s", j.Worker, m, done.Worker)
			return
		}
	}
}

// durable reports whether the broker confirmed j's acknowledgement, and no restore excuses its loss.
func (g *groupChecker) durable(j *Job) bool {
	inTheHome := func(r Rollback) bool { return r.ReplicaGroup == g.OffsetsHome && r.overlaps(j.Ended, j.Acknowledged) }
	return j.Acknowledged != 0 && !g.excuse(restoredAck,
		g.undone(j.At.Partition, j.Ended, j.Acknowledged) || slices.ContainsFunc(g.Rollbacks, inTheHome))
}

// finished reports whether the group has a success or a dead letter for every copy of m that it was owed.
func (g *groupChecker) finished(m *Message) bool {
	stored, somewhere := g.copies[m.ID()], g.finishedAt(m, Position{Partition: anyPartition})
	switch {
	case g.Checker:
		return somewhere || m.Decision != Undecided || m.Outcome != Confirmed ||
			g.excuse(restoredPublish, g.rolledBack(m))
	case len(stored) > 0:
		return !slices.ContainsFunc(stored, func(at Position) bool { return !g.finishedAt(m, at) })
	case somewhere || !g.published(m):
		return true
	}
	places := filter(g.positions.candidates(m), func(at Position) bool { return g.removable(m, at) })
	if len(places) == 0 {
		return true // it is reported as lost
	}
	// Retention and compaction wait only for the native groups that exist.
	return g.excuse(purgedUnread, slices.ContainsFunc(places, func(at Position) bool { return g.purged(m, at) })) ||
		g.excuse(removedUnread, g.ByOffset || m.Sent <= g.Created)
}

func (g *groupChecker) finishedAt(m *Message, at Position) bool {
	return g.count(m, at, Succeeded) > 0 || len(g.lettersAt(m, at)) > 0
}

func (g *groupChecker) count(m *Message, at Position, r Result) int {
	return len(filter(g.jobsAt(m, at), func(j *Job) bool { return j.Result == r }))
}
