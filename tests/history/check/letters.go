package check

import "slices"

// The reasons of dead letters that rules depend on.
const (
	reasonRejected   = "rejected"
	reasonConnection = "connection"
	reasonUndecided  = "undecided"
)

// unexplainedAttempts is how many failed attempts of a message may lack a recorded cause. One lease can expire in a
// stall that nobody measured, so groups need at least three attempts for a wrong dead letter to stand out.
const unexplainedAttempts = 1

// checkLetter requires a dead letter to be intact, unique, and the result of real failures.
func (g *groupChecker) checkLetter(l Letter) {
	m := g.origin(l.Content, "a dead letter of "+g.Name)
	if m == nil {
		return
	}
	single := g.promisedOnce(m) && !g.rolledBack(m)
	if single && len(g.letters[m.ID()]) > 1 {
		g.report(Duplicate, "%s has several dead letters for %s", g.Name, m)
	}
	if g.Checker && len(g.copies[m.ID()]) > 0 {
		g.report(Duplicate, "%s is both published and dead-lettered as undecided", m)
	}
	if single && slices.ContainsFunc(g.jobs[m.ID()], g.durable) {
		g.report(Redelivered, "%s has a dead letter for %s although its acknowledgement was confirmed", g.Name, m)
	}
	failures, excuses := g.count(m, Errored), g.excuses(m, l.Written+clockSlack)
	switch {
	case l.Reason == reasonRejected:
		if g.count(m, Rejected) == 0 {
			g.report(Blameless, "%s dead-lettered %s as rejected, but no handler rejected it", g.Name, m)
		}
	case l.Attempts > failures+attempts(excuses)+unexplainedAttempts:
		g.report(Blameless,
			"%s dead-lettered %s as %s after %d attempts, but handlers failed %d times and faults explain %d",
			g.Name, m, l.Reason, l.Attempts, failures, attempts(excuses))
	case l.Reason == reasonConnection && g.Shared && !g.Spread && failures == 0 && onlyBystander(m, excuses):
		g.report(Blameless, "%s dead-lettered %s because another job kept killing its worker", g.Name, m)
	}
}

// checkAttempt requires the attempts before j to have been real failures.
func (g *groupChecker) checkAttempt(j *Job, m *Message) {
	if j.Attempt-1 <= unexplainedAttempts {
		return
	}
	failures, excused := g.count(m, Errored)+g.count(m, Rejected), attempts(g.excuses(m, j.Started))
	if j.Attempt-1 > failures+excused+unexplainedAttempts {
		g.report(Blameless, "%s got attempt %d of %s, but handlers failed %d times and faults explain %d",
			j.Worker, j.Attempt, m, failures, excused)
	}
}

func (g *groupChecker) count(m *Message, r Result) (n int) {
	for _, j := range g.jobs[m.ID()] {
		if j.Result == r {
			n++
		}
	}
	return n
}

// excuses returns the disturbances during which a worker may have held m, started or not.
func (g *groupChecker) excuses(m *Message, until Time) (found []Disturbance) {
	for _, d := range g.Disturbances {
		if (d.Group == "" || d.Group == g.Name) && d.From <= until && d.To >= max(m.Sent, g.Started) {
			found = append(found, d)
		}
	}
	return found
}

func attempts(excuses []Disturbance) (n int) {
	for _, d := range excuses {
		n += d.Attempts
	}
	return n
}

// onlyBystander reports whether nothing happened to m but the crashes of other jobs. A work queue runs a suspect alone
// before it gives it up.
func onlyBystander(m *Message, excuses []Disturbance) bool {
	return !slices.ContainsFunc(excuses, func(d Disturbance) bool { return d.Culprit == "" || d.Culprit == m.ID() })
}
