package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// A backlog matters once it holds minBacklogShare of the publishes. From standingBacklogShare on it is permanent,
	// and so is not the aftermath of a single stall.
	minBacklogShare      = 0.05
	standingBacklogShare = 0.5
	// minStalledShare is the share of the time in slow flushes from which a disk is slow whatever the percentiles say.
	// A client that waits for each response adds only one slow publish for each stall.
	minStalledShare = 0.2
	// lateAckFactor is how many times the leader's longest flush a follower must take for the leader to be blameless.
	lateAckFactor = 4
)

const (
	diskRemedy = "Check iostat -x 1 for other writers, dmesg for device errors, and a cloud volume's limits and " +
		"burst credits. 'mortarmq doctor DATA_DIR' measures the disk, and also finds pauses of the whole host."
	pauseRemedy    = "Look for a frozen container, a suspended or migrated virtual machine, a debugger, or swapping."
	networkRemedy  = "Check the link for delay and packet loss, and keep the nodes within one region."
	overloadRemedy = "Publish in batches or at a lower rate, or add CPUs, disk throughput or replica groups. " +
		"Give quiet topics their own clients, so that they pass the backlog."
	fullThreadRemedy = "Publish in batches. A profile shows whether more event_loops or more shards would help."
	unknownRemedy    = "Measure again with a longer --duration. If the cause stays unknown, set stall_trace and " +
		"collect 'mortarmq debug bundle'."
)

// finding is a cause with its explanation.
type finding struct {
	cause           Cause
	nodeID          *int
	summary, remedy string
	// work is the kind of background work that is to blame, if any.
	work string
}

// findingAt returns a finding whose summary begins with the name of a node.
func findingAt(cause Cause, nodeID int, remedy, format string, args ...any) *finding {
	summary := fmt.Sprintf("Node %d %s.", nodeID, fmt.Sprintf(format, args...))
	return &finding{cause: cause, nodeID: &nodeID, summary: summary, remedy: remedy}
}

// evidence is what the nodes have measured.
type evidence struct {
	// target is the latency above which an event is slow.
	target    time.Duration
	nodeCount int
	nodes     []*interval // those with figures
	leader    *interval   // nil unless one of them led throughout
}

// conclude names the cause. The order matters: a lack of CPU time lengthens every stage, and a slow disk or follower
// also builds a backlog.
func (e *evidence) conclude() *finding {
	if f := cmp.Or(e.findLeasePause(), e.findUnrenewedLease(), e.findOutage()); f != nil {
		return f
	}
	if e.leader.publish.Count() == 0 {
		return cmp.Or(e.findSendWait(), e.concludeWithoutCause())
	}
	if f := cmp.Or(e.findPause(), e.findCPUShortage(), e.findSlowQuorum(), e.findSlowDisk(), e.findOverload()); f != nil {
		return f
	}
	if e.isSlow() || e.deliveries().Quantile(0.99) > e.target {
		return &finding{cause: CauseUnknown, remedy: unknownRemedy,
			summary: fmt.Sprintf("The p99 is above %s, but no measurement explains that.", text(e.target))}
	}
	if f := e.findMaskedProblem(); f != nil {
		f.summary += " The other nodes hide this for now, but publishes will be slow if one of them fails."
		return f
	}
	return cmp.Or(e.findSendWait(), e.concludeWithoutCause())
}

// findOutage covers the cases in which the leader's histograms are missing or cannot be trusted.
func (e *evidence) findOutage() *finding {
	const remedy = "Check 'mortarmq cluster status', and measure again."
	switch v := e.leader; {
	case v == nil && len(e.nodes) < e.nodeCount:
		return &finding{cause: CauseUnknown, summary: "None of the nodes with figures led throughout.",
			remedy: "Start the missing nodes; without a majority there is no leader. " + remedy}
	case v == nil:
		return &finding{cause: CauseUnknown, summary: "There was no leader, or it changed.", remedy: remedy}
	case v.writeHangs:
		return findingAt(CauseDisk, v.nodeID, diskRemedy, "has a disk write that hung throughout the measurement")
	case v.problem != "":
		return findingAt(CauseUnknown, v.nodeID, remedy, "is unhealthy: %s", v.problem)
	case v.topicChanged:
		return &finding{cause: CauseUnknown, summary: "The topic was deleted or created during the measurement.",
			remedy: "Measure again."}
	}
	return nil
}

func (e *evidence) publishesAreSlow() bool { return e.leader.publish.Quantile(0.99) > e.target }

// explains reports whether the events of d, which publishes wait for, are long enough to account for slow publishes.
func (e *evidence) explains(d stat.Distribution) bool {
	v := e.leader
	switch {
	case !e.publishesAreSlow():
		return false
	case d.TimeAbove(e.target) >= v.duration/2:
		return true
	}
	return v.backlogShare < standingBacklogShare && d.Quantile(1) > max(e.target, v.publish.Quantile(0.99)/2)
}

// quickest returns the time within which the quickest tenth of the events ended.
func quickest(d stat.Distribution) time.Duration { return d.Quantile(0.1) }

// alwaysSlow reports whether hardly any event was quick. A lack of CPU time does not have that effect, since a process
// works at full speed whenever it runs.
func (v *interval) alwaysSlow(d stat.Distribution) bool { return quickest(d) >= v.target/2 }

// cpuExplainsFlushes reports whether the node's slow flushes may only have waited for a CPU.
func (v *interval) cpuExplainsFlushes() bool {
	return !v.alwaysSlow(v.flush) && v.flush.TimeAbove(v.target) <= 2*(v.cpu.lost+v.paused)
}

// slowFlushesAreHidden reports whether the node is a leader whose followers committed without its slow flushes, so
// that those explain no latency.
func (v *interval) slowFlushesAreHidden() bool {
	if 2*v.stages[stat.StageQuorum].TimeAbove(v.target) >= v.stages[stat.StageFlush].TimeAbove(v.target) {
		return false
	}
	// A leader holds only so many unflushed rounds. Beyond that, publishes wait for its disk in the queue.
	queued := v.stages[stat.StageQueue].Quantile(0.99)
	switch {
	case queued <= v.target || queued < v.publish.Quantile(0.99)/2:
		return true
	case v.flush.Quantile(0.5) > v.target:
		return false
	}
	return v.backlogShare >= standingBacklogShare || v.flush.Quantile(1) < queued/2
}

// diskOverrulesCPU reports whether the node's disk is a better explanation than a pause or a lack of CPU time.
func (v *interval) diskOverrulesCPU() bool {
	return !v.cpuExplainsFlushes() && !v.slowFlushesAreHidden()
}

// deliveries returns those of all nodes, since followers serve consumers too.
func (e *evidence) deliveries() (sum stat.Distribution) {
	for _, v := range e.nodes {
		sum = sum.Plus(v.delivery)
	}
	return sum
}

func (e *evidence) isSlow() bool {
	return e.publishesAreSlow() || e.leader.delivery.Quantile(0.99) > e.target
}

// pausedWithoutShortage reports whether the node stopped running altogether, and no severe shortage says why.
func (v *interval) pausedWithoutShortage() bool {
	s := v.cpu.shortage()
	return v.paused > 0 && !v.diskOverrulesCPU() && (s == nil || !s.severe)
}

func (e *evidence) findPause() *finding {
	v := e.leader
	if !v.pausedWithoutShortage() {
		return nil
	}
	return findingAt(CauseCPU, v.nodeID, pauseRemedy, "did not run for %s, so requests waited unread", text(v.paused))
}

// findCPUShortage names a severe shortage even if the latency looks good. While the broker does not run, requests wait
// unread in its sockets, where no histogram sees them.
func (e *evidence) findCPUShortage() *finding {
	v := e.leader
	s := v.cpu.shortage()
	if s == nil || v.diskOverrulesCPU() {
		return nil
	}
	if !s.severe && (!e.isSlow() || v.backlogShare >= standingBacklogShare) {
		return nil
	}
	if f := e.delayingFollower(); f != nil &&
		(e.leader.alwaysSlow(f.acks) || f.acks.Quantile(0.99) > lateAckFactor*v.flush.Quantile(1)) {
		return nil
	}
	return findingAt(CauseCPU, v.nodeID, s.remedy, "%s", s.phrase)
}

func (e *evidence) findSlowQuorum() *finding {
	if f := e.delayingFollower(); f != nil {
		return e.examineFollower(f)
	}
	return nil
}

// delayingFollower returns the follower that commits wait for, if too few are fast to form a majority with the leader.
func (e *evidence) delayingFollower() *followerInterval {
	v, fast := e.leader, 1
	if v.slowFlushesAreHidden() && v.stages[stat.StageQuorum].Quantile(0.99) > e.target {
		fast = 0 // while the leader's disk stalls, the followers alone must form the majority
	}
	var decisive *followerInterval // the fastest of the slow followers
	for i := range v.followers {
		switch f := &v.followers[i]; {
		case f.acks.Count() == 0: // it is down
		case !e.explains(f.acks) || v.flushesOutweigh(f.acks):
			fast++
		case decisive == nil || f.acks.Quantile(0.99) < decisive.acks.Quantile(0.99):
			decisive = f
		}
	}
	if fast > e.nodeCount/2 {
		return nil
	}
	return decisive
}

// flushesOutweigh reports whether a leader's own flushes explain its latency as well as a follower's acknowledgements.
func (v *interval) flushesOutweigh(acks stat.Distribution) bool {
	if v.slowFlushesAreHidden() {
		return false
	}
	// Occasional stalls add nothing if the usual acknowledgement already accounts for the p99.
	if v.flush.Quantile(0.5) < v.target/2 && quickest(acks) > max(v.target, v.publish.Quantile(0.99)/2) {
		return false
	}
	return acks.TimeAbove(v.target) < 2*v.flush.TimeAbove(v.target)
}

// examineFollower says why a follower is slow.
func (e *evidence) examineFollower(f *followerInterval) *finding {
	own := &interval{target: e.target} // which is empty if the follower has no figures
	if i := slices.IndexFunc(e.nodes, func(v *interval) bool { return v.nodeID == f.nodeID }); i >= 0 {
		own = e.nodes[i]
	}
	// A follower that pauses also lengthens some round trips, but only a slow link delays every acknowledgement.
	if e.leader.alwaysSlow(f.acks) && f.roundTrip >= quickest(f.acks)/2 && own.cpu.quotaShortage() == nil {
		return findingAt(CauseNetwork, f.nodeID, networkRemedy, "is a round trip of %s away from the leader, node %d",
			text(f.roundTrip), e.leader.nodeID)
	}
	late := "is a slow follower, with a p99 of " + text(f.acks.Quantile(0.99))
	if own.pausedWithoutShortage() {
		return findingAt(CauseFollower, f.nodeID, pauseRemedy, "%s. It did not run for %s", late, text(own.paused))
	}
	if s := own.cpu.shortage(); s != nil && own.cpuExplainsFlushes() {
		return findingAt(CauseFollower, f.nodeID, s.remedy, "%s. It %s", late, s.phrase)
	}
	if longest := own.flush.Quantile(1); longest >= f.acks.Quantile(1)/2 || own.flush.Quantile(0.5) > e.target {
		if w := own.work.culprit(e.target, f.acks.Quantile(0.99)); w != nil {
			return w.finding(CauseFollower, f.nodeID, late+". It ")
		}
		return findingAt(CauseFollower, f.nodeID, diskRemedy, "%s. Its flushes took up to %s", late, text(longest))
	}
	return findingAt(CauseFollower, f.nodeID, "Check whether its process or host pauses, and the link's bandwidth.",
		"%s", late)
}

func (e *evidence) findSlowDisk() *finding {
	v := e.leader
	stalls := e.nodeCount == 1 && v.flush.TimeAbove(e.target).Seconds() >= minStalledShare*v.duration.Seconds() &&
		v.publish.Quantile(1) > e.target
	if v.slowFlushesAreHidden() || (!stalls && !e.explains(v.flush)) {
		return nil
	}
	if (v.cpu.KeptWaiting() || v.cpu.saturated()) && v.cpuExplainsFlushes() {
		return nil
	}
	return slowDisk(v)
}

func slowDisk(v *interval) *finding {
	if w := v.work.culprit(v.target, v.publish.Quantile(0.99)); w != nil {
		return w.finding(CauseDisk, v.nodeID, "")
	}
	return findingAt(CauseDisk, v.nodeID, diskRemedy, "has a slow disk: its flushes took up to %s, with a median of %s",
		text(v.flush.Quantile(1)), text(v.flush.Quantile(0.5)))
}

func (e *evidence) findOverload() *finding {
	v := e.leader
	queued := v.stages[stat.StageQueue].Quantile(0.99)
	switch {
	case !e.publishesAreSlow():
	case v.backlogShare >= minBacklogShare && queued >= v.publish.Quantile(0.99)/2:
		return findingAt(CauseOverload, v.nodeID, overloadRemedy,
			"gets publishes faster than it can store them: %.0f%% of them waited in a backlog", 100*v.backlogShare)
	case v.cpu.saturated() && v.cpu.WaitShare >= minWaitShare:
		return findingAt(CauseOverload, v.nodeID, overloadRemedy,
			"uses %.0f%% of its CPUs, and its threads wait for them", 100*v.cpu.UsedShare)
	case v.cpu.busiestThreadShare >= minFullThreadShare:
		return findingAt(CauseOverload, v.nodeID, fullThreadRemedy,
			"has a full event loop or shard: one thread ran for %.0f%% of the time", 100*v.cpu.busiestThreadShare)
	}
	return nil
}

// findMaskedProblem looks for a node of a cluster that is steadily slow, while the others commit without it.
func (e *evidence) findMaskedProblem() *finding {
	const steady = 0.9 // the quantile that must be slow
	v := e.leader
	for i := range v.followers {
		if f := &v.followers[i]; f.acks.Quantile(steady) > e.target {
			return e.examineFollower(f)
		}
	}
	if e.nodeCount > 1 && v.flush.Quantile(steady) > e.target {
		return slowDisk(v)
	}
	return nil
}
