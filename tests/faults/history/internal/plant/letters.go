package plant

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	// letterAttempts is the lowest limit of any group. The checker lets one of them go unexplained.
	letterAttempts = 3
	// clockMargin is more than the checker allows for the broker's clock.
	clockMargin = 100 * time.Millisecond
)

// deadLetter has native groups give up messages at the moment when they really began their only, successful attempt.
func (t *trial) deadLetter() (faults []fault) {
	replaced := map[*check.Job]bool{}
	for _, g := range t.Groups {
		if g.Checker || g.ByOffset {
			continue
		}
		jobs := t.soleJobs(g)
		queue := t.inLine(g, jobs)
		for _, j := range jobs {
			if !t.victims[j.ID()] {
				continue
			}
			replaced[j] = true
			t.Letters = append(t.Letters, check.Letter{
				Content: j.Content, Group: g.Name, Reason: "expired", Sequence: j.At.Sequence,
				Attempts: letterAttempts, Written: j.Started, Partition: j.At.Partition,
			})
			excusable := t.attemptsAtRisk(g, j, queue) >= letterAttempts-1
			faults = append(faults, fault{check.Blameless, g.Name + " dead-lettered " + j.ID(), excusable})
		}
	}
	for i, j := range t.Jobs {
		if replaced[j] {
			interrupted := *j
			interrupted.Result, interrupted.Acknowledged = check.Interrupted, 0
			t.Jobs[i] = &interrupted
		}
	}
	return faults
}

// soleJobs returns the jobs that finished a message at the first try, at a position that is beyond doubt.
func (t *trial) soleJobs(g *check.Group) (jobs []*check.Job) {
	for _, j := range t.Jobs {
		if j.Group != g.Name || j.Attempt != 1 || j.Result != check.Succeeded {
			continue
		}
		m := t.messages[j.ID()]
		other := func(o *check.Job) bool { return (o != j && o.Group == g.Name) || o.At != j.At }
		lettered := func(l check.Letter) bool { return l.Group == g.Name && l.ID() == j.ID() }
		if !slices.ContainsFunc(t.jobs[j.ID()], other) && !slices.ContainsFunc(t.Letters, lettered) &&
			!t.restoredBetween(max(m.Sent, j.WorkerStarted), j.Started, &j.At) {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// inLine returns those of the jobs that stay intact, and that no later message can overtake.
func (t *trial) inLine(g *check.Group, jobs []*check.Job) []*check.Job {
	byKey := t.byKey(g)
	return slices.DeleteFunc(slices.Clone(jobs), func(j *check.Job) bool {
		return t.victims[j.ID()] || t.messages[j.ID()].Delay > 0 || (byKey && j.Key != "")
	})
}

// attemptsAtRisk adds up the disturbances that ended with j's message less than twice the credit from the front.
func (t *trial) attemptsAtRisk(g *check.Group, j *check.Job, queue []*check.Job) (attempts int) {
	m := t.messages[j.ID()]
	for _, d := range t.Disturbances {
		if (d.Group != "" && d.Group != g.Name) || d.To < max(m.Sent, g.Started) || d.From > j.Started+clockMargin ||
			(!t.inReplicaGroup(d.ReplicaGroup, &j.At) && d.ReplicaGroup != g.Gateway) {
			continue
		}
		ahead := 0
		for _, o := range queue {
			if o.At.Partition == j.At.Partition && o.At.Sequence < j.At.Sequence && o.Started > d.To {
				ahead++
			}
		}
		if g.Credit == 0 || m.Delay > 0 || ahead < 2*g.Credit {
			attempts += d.Attempts
		}
	}
	return attempts
}
