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
}

func (c *checker) checkGroup(group *Group) {
	g := &groupChecker{c, group, map[string][]*Job{}, map[string][]Letter{}}
	for _, j := range c.Jobs {
		if j.Group == g.Name {
			g.jobs[j.ID()] = append(g.jobs[j.ID()], j)
		}
	}
	for _, l := range c.Letters {
		if l.Group == g.Name {
			g.letters[l.ID()] = append(g.letters[l.ID()], l)
			g.checkLetter(l)
		}
	}
	for _, j := range c.Jobs {
		if j.Group != g.Name {
			continue
		}
		if m := c.origin(j.Content, j.Worker); m != nil && !g.Checker {
			g.checkDelivery(j, m)
			g.checkRedelivery(j, m)
			g.checkAttempt(j, m)
		}
	}
	g.checkFinished()
	g.checkOrder()
}

// checkDelivery requires a handler to see only what is stored, where it is stored, and not before it is due.
func (g *groupChecker) checkDelivery(j *Job, m *Message) {
	if !g.ByOffset && j.Started+clockSlack < m.Sent+m.Delay {
		g.report(Early, "%s got %s after %v of its delay of %v", j.Worker, m, j.Started-m.Sent, m.Delay)
	}
	switch {
	case !m.publishable():
		g.report(Phantom, "%s got %s, which was oversized or never committed", j.Worker, m)
	case g.rolledBack(m), g.trimmed(j.At), g.entries[j.At].ID() == "" && g.replaced(m, j.At):
	case g.entries[j.At].ID() != m.ID():
		g.report(Misplaced, "%s got %s at %s, where the log has %q", j.Worker, m, j.At, g.entries[j.At].ID())
	}
}

// checkRedelivery requires a confirmed acknowledgement to be final. A worker that was already running may still hold an
// older delivery of the message, but the broker must not confirm that one too.
func (g *groupChecker) checkRedelivery(j *Job, m *Message) {
	for _, done := range g.jobs[m.ID()] {
		if done == j || done.At != j.At || !g.durable(done) {
			continue
		}
		if j.WorkerStarted > done.Acknowledged || j.Acknowledged > done.Acknowledged {
			g.report(Redelivered, "%s got %s after the confirmed acknowledgement of %s", j.Worker, m, done.Worker)
			return
		}
	}
}

// durable reports whether the broker confirmed j's acknowledgement, and no restore has discarded it.
func (g *groupChecker) durable(j *Job) bool {
	return j.Acknowledged != 0 && !slices.ContainsFunc(g.Rollbacks, func(r Rollback) bool {
		return j.Acknowledged > r.From && j.Ended < r.To
	})
}

// checkFinished requires a success or a dead letter for everything that the group was owed.
func (g *groupChecker) checkFinished() {
	for _, m := range g.Messages {
		// Retention or compaction may have removed a message before the group existed.
		owed := len(g.copies[m.ID()]) > 0 ||
			g.promised(m) && !g.ByOffset && m.Sent > g.Created && (g.trimmed(m.At) || g.replaced(m, m.At)) &&
				!g.mayBePurged(m)
		if g.Checker {
			owed = m.Decision == Undecided && m.Outcome == Confirmed && !g.rolledBack(m)
		}
		succeeded := slices.ContainsFunc(g.jobs[m.ID()], func(j *Job) bool { return j.Result == Succeeded })
		if owed && !succeeded && len(g.letters[m.ID()]) == 0 {
			g.report(Unfinished, "%s has not finished %s at %s, after %d runs", g.Name, m, m.At, len(g.jobs[m.ID()]))
		}
	}
}

// checkOrder requires an ordered group to start a message only when the earlier ones of its partition have succeeded.
// In a work queue that holds for each key, except for delayed messages.
func (g *groupChecker) checkOrder() {
	type lane struct {
		partition int
		key       string
	}
	latest := map[lane]*Job{} // of the first successes of the messages so far, the one that ended last
	for _, e := range g.Log {
		m := g.sent[e.ID()]
		if m == nil || g.rolledBack(m) || !g.inOrder(m) || g.Shared && (m.Key == "" || m.Delay > 0) {
			continue
		}
		in := lane{partition: e.At.Partition}
		if g.Shared {
			in.key = m.Key
		}
		var first, success *Job
		for _, j := range g.jobs[m.ID()] {
			if j.At == e.At && (first == nil || j.Started < first.Started) {
				first = j
			}
			if j.At == e.At && j.Result == Succeeded && (success == nil || j.Ended < success.Ended) {
				success = j
			}
		}
		before := latest[in]
		if first != nil && before != nil && first.Started < before.Ended {
			g.report(Overtaken, "%s started %s at %s before %s was finished", first.Worker, m, e.At, before.At)
		}
		// The handler of a message that was given up may end at any time.
		if success != nil && len(g.letters[m.ID()]) == 0 && (before == nil || success.Ended > before.Ended) {
			latest[in] = success
		}
	}
}

// inOrder reports whether the group has been ordered ever since m was sent. A share that was away keeps its old
// settings for a moment, so on a spread topic only a group that has always been ordered counts.
func (g *groupChecker) inOrder(m *Message) bool {
	since := m.Sent
	if g.Spread {
		since = 0
	}
	values := valuesSince(g.Changes, Setting{g.Name, Ordered}, since)
	return g.ByOffset || len(values) > 0 && !slices.Contains(values, "false")
}
