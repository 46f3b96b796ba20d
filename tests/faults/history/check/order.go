package check

import "slices"

// checkOrder requires an ordered group to start a message only when the earlier ones of its partition have succeeded.
// In a work queue that holds for each key, except for delayed messages.
func (g *groupChecker) checkOrder() {
	if !g.ByOffset && !slices.Contains(valuesSince(g.Changes, Setting{g.Name, Ordered}, 0), "true") {
		return
	}
	latest := map[lane]*Job{} // of the first successes of the messages so far, the one that ended last
	for _, at := range g.positions.inOrder() {
		m := g.sent[g.positions.owner[at]]
		if m == nil || (g.Shared && (m.Key == "" || m.Delay > 0)) {
			continue
		}
		first, success := firstJobs(g.jobsAt(m, at))
		// Retention and compaction wait for native groups, so their order also holds among removed messages.
		_, stored := g.entries[at]
		if first == nil || (!stored && (g.ByOffset || m.Sent <= g.Created || m.Delay > 0 || g.purged(m, at))) {
			continue
		}
		in := lane{partition: at.Partition}
		if g.Shared {
			in.key = m.Key
		}
		before, ordered := latest[in], g.inOrder(m)
		if before != nil && first.Started < before.Ended &&
			!g.excuse(notYetOrdered, !ordered) && !g.excuse(restoredDelivery, g.deliveryUndone(first, m)) {
			g.report(Overtaken, "%s started %s at %s before %s was finished", first.Worker, m, at, before.At)
		}
		// The handler of a message that was given up may end at any time, and a restore may discard its dead letter.
		if !ordered || success == nil || len(g.lettersAt(m, at)) > 0 ||
			(first != success && g.restoredBetween(first, success)) {
			continue
		}
		if before == nil || success.Ended > before.Ended {
			latest[in] = success
		}
	}
}

// firstJobs returns the job that started first, and the success that ended first.
func firstJobs(jobs []*Job) (first, success *Job) {
	for _, j := range jobs {
		if first == nil || j.Started < first.Started {
			first = j
		}
		if j.Result == Succeeded && (success == nil || j.Ended < success.Ended) {
			success = j
		}
	}
	return first, success
}

func (g *groupChecker) restoredBetween(earlier, later *Job) bool {
	return slices.ContainsFunc(g.Rollbacks, func(r Rollback) bool {
		return g.hosts(r.ReplicaGroup, later.At.Partition) &&
			earlier.Started < r.stopped() && later.Started > r.stopped()
	})
}

// inOrder reports whether the group has been ordered ever since m was sent. A share that was away keeps its old
// settings for a moment, so on a spread topic only a group that has always been ordered counts.
func (g *groupChecker) inOrder(m *Message) bool {
	since := m.Sent
	if g.Spread {
		since = 0
	}
	values := valuesSince(g.Changes, Setting{g.Name, Ordered}, since)
	return g.ByOffset || (len(values) > 0 && !slices.Contains(values, "false"))
}
