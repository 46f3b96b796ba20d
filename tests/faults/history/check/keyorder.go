package check

import (
	"slices"
	"time"
)

// SteppedBack is the rule that no handler of an ordered work queue works on a message once a later one of its key has
// started. Unlike Overtaken, it also covers repeated deliveries.
const SteppedBack Rule = "stepped-back"

func (g *groupChecker) checkStepsBack() {
	if !g.Shared {
		return
	}
	successor := map[lane]*Job{} // of the jobs for later messages, the one that started first
	for _, at := range slices.Backward(g.positions.inOrder()) {
		m := g.sent[g.positions.owner[at]]
		if m == nil || m.Key == "" || m.Delay > 0 || !g.inOrder(m) {
			continue
		}
		in, jobs := lane{at.Partition, m.Key}, g.jobsAt(m, at)
		next := successor[in]
		first, success := firstJobs(jobs)
		for _, j := range jobs { // checkOrder judges the first success
			if next != nil && j != success && j.Ended > next.Started && !g.mayStepBack(j, m) {
				g.report(SteppedBack, "%s repeated %s at %s on %s after %s had started on %s",
					g.Name, m, at, j.Worker, next.At, next.Worker)
			}
		}
		if first != nil && (next == nil || first.Started < next.Started) {
			successor[in] = first
		}
	}
}

// mayStepBack reports whether j's lease may have ended before its handler did.
func (g *groupChecker) mayStepBack(j *Job, m *Message) bool {
	meanwhile := filter(g.Disturbances, func(d Disturbance) bool { return g.hits(d, m, j.At.Partition, j.Ended) })
	// The rule Blameless judges whether the broker was right to count the attempt as failed.
	failed := len(g.lettersAt(m, j.At)) > 0 ||
		slices.ContainsFunc(g.jobsAt(m, j.At), func(o *Job) bool { return o.Attempt > j.Attempt })
	return g.excuse(leaseEnded, failed || g.purged(m, j.At) || slices.ContainsFunc(meanwhile, g.unplanned)) ||
		g.excuse(restoredDelivery, g.undone(j.At.Partition, m.Sent, j.Ended)) ||
		g.excuse(recallOverdue, slices.ContainsFunc(meanwhile, j.outlastsRecall))
}

// recallWait is how long a transfer waits for a share consumer that renews its lock.
const recallWait = 8 * time.Second

// outlastsRecall reports whether d is a transfer that has waited for j as long as it does.
func (j *Job) outlastsRecall(d Disturbance) bool {
	return j.ShareConsumer && d.Planned && min(j.Ended, d.To)-max(j.Started, d.From) >= recallWait
}

// unplanned reports whether d is neither a transfer nor its effect.
func (c *checker) unplanned(d Disturbance) bool {
	causes := func(t Disturbance) bool {
		return t.Planned && t.ReplicaGroup == d.ReplicaGroup && t.From <= d.To && d.From <= t.To
	}
	return !d.Planned && !(d.RoleChange && slices.ContainsFunc(c.Disturbances, causes))
}

// checkRedriveOrder requires the first copies of a key's messages to be in the order of their dead letters. A stored
// original shows that no copy has been removed, except by compaction.
func (g *groupChecker) checkRedriveOrder(letters []Letter) {
	previous := map[lane]Position{}
	for _, l := range letters {
		m, originals := g.sent[l.ID()], g.copies[l.ID()]
		if g.Compacted || m == nil || m.Key == "" || len(originals) != 1 || originals[0].Sequence != l.Sequence ||
			len(g.positions.of[l.ID()]) != 1 {
			continue
		}
		copies := g.redrivenCopies(m)
		if len(copies) == 0 {
			continue
		}
		in := lane{copies[0].Partition, m.Key}
		if before := previous[in]; before.Sequence > copies[0].Sequence {
			g.report(Reordered, "%s redrove %s to %s, but the earlier dead letter of %s to %s",
				g.Name, m, copies[0], g.positions.owner[before], before)
		}
		previous[in] = copies[0]
	}
}
