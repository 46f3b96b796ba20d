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
	at, until := g.source(m, l), l.Written+clockSlack
	g.checkSoleEnd(m, at)
	if l.Reason == reasonRejected {
		if g.count(m, at, Rejected) > 0 {
			return
		}
		// An operator can only give up a message that has failed, so its attempts are judged as usual.
		if !g.excuse(byOperator, g.askedToGiveUp(m, at, l)) {
			g.report(Blameless, "%s dead-lettered %s as rejected, but no handler or operator rejected it", g.Name, m)
			return
		}
	}
	failures, faults := g.count(m, at, Errored), g.chargeable(m, at, until)
	if !g.excuseAttempts(l.Attempts-failures, faults, m, at, until) {
		g.report(Blameless,
			"%s dead-lettered %s as %s after %d attempts, but handlers failed %d times and faults explain %d",
			g.Name, m, l.Reason, l.Attempts, failures, faults)
	} else if l.Reason == reasonConnection && failures == 0 {
		g.checkBystander(m, at, until)
	}
}

// source returns as much as is known of the position at which a dead letter's message was given up.
func (g *groupChecker) source(m *Message, l Letter) Position {
	if g.Checker {
		return Position{Partition: m.told().Partition}
	}
	at := g.letterAt(l)
	if known := filter(slices.Concat(g.positions.of[m.ID()], g.redriven[m.ID()]), at.matches); len(known) == 1 {
		return known[0]
	}
	return at
}

// checkSoleEnd requires the message at a position to have ended in no other way than by one dead letter.
func (g *groupChecker) checkSoleEnd(m *Message, at Position) {
	known := g.positions.of[m.ID()]
	places := len(filter(known, at.matches)) // a resend may get the same sequence in another partition
	if len(g.lettersAt(m, at)) > max(places, 1) && !g.excuse(restoredPublish, g.Checker && g.rolledBack(m)) {
		g.report(Duplicate, "%s has several dead letters for %s", g.Name, m)
	}
	confirmed, inDoubt := g.redrivesSince(g.Name, 0)
	ofCopy := confirmed+inDoubt > 0 && g.letteredBefore(g.Name, m.ID(), at)
	switch {
	case g.Checker:
		if len(known) > 0 {
			g.report(Duplicate, "%s is both published and dead-lettered as undecided", m)
		}
	case !m.publishable():
		g.report(Phantom, "%s has a dead letter for %s, which was refused or never committed", g.Name, m)
	case places == 0 && len(known) > 0 && g.promisedOnce(m) && !ofCopy:
		g.report(Misplaced, "%s gave up %s at sequence %d, but it was stored at %v", g.Name, m, at.Sequence, known)
	case places <= 1 && slices.ContainsFunc(g.jobsAt(m, at), g.durable):
		g.report(Redelivered, "%s has a dead letter for %s although its acknowledgement was confirmed", g.Name, m)
	}
}

// checkAttempt requires the attempts before j to have been real failures.
func (g *groupChecker) checkAttempt(j *Job, m *Message) {
	if j.Attempt <= 1 {
		return
	}
	failures, faults := g.count(m, j.At, Errored)+g.count(m, j.At, Rejected), g.chargeable(m, j.At, j.Started)
	if !g.excuseAttempts(j.Attempt-1-failures, faults, m, j.At, j.Started) {
		g.report(Blameless, "%s got attempt %d of %s, but handlers failed %d times and faults explain %d",
			j.Worker, j.Attempt, m, failures, faults)
	}
}

// excuseAttempts reports whether n attempts may have been used without a failed handler.
func (g *groupChecker) excuseAttempts(n, faults int, m *Message, at Position, until Time) bool {
	return n <= 0 || g.excuse(faultAttempt, n <= faults) ||
		g.excuse(unexplainedAttempt, n <= faults+unexplainedAttempts && g.mayHaveExpired(m, at, until))
}

// checkBystander requires more to have happened to m than the crashes of other jobs. A group runs a suspect alone
// before it gives it up, but cannot keep the messages of another replica group away.
func (g *groupChecker) checkBystander(m *Message, at Position, until Time) {
	elsewhere := func(j *Job) bool {
		home, known := g.Homes[at.Partition]
		return g.Spread && (!known || home != g.Homes[j.At.Partition])
	}
	exposed := false
	for _, d := range g.disturbances(m, at.Partition, until) {
		if d.Culprit == "" || d.Culprit == m.ID() {
			return
		}
		exposed = exposed || slices.ContainsFunc(g.jobs[d.Culprit], elsewhere)
	}
	if !g.excuse(bystander, exposed) {
		g.report(Blameless, "%s dead-lettered %s because another job kept killing its worker", g.Name, m)
	}
}
