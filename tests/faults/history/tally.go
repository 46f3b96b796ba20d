package history

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// event is something that happens only if a run exercises a feature.
type event string

const (
	sendfileNative event = "native bytes by sendfile"
	sendfileKafka  event = "Kafka bytes by sendfile"
	writtenOnce    event = "bytes written once"
	budgetWaits    event = "waits for a memory budget"

	kafkaCommitted     event = "Kafka transactions committed"
	kafkaAborted       event = "Kafka transactions aborted"
	kafkaInDoubt       event = "Kafka transactions in doubt"
	ackedInTransaction event = "jobs committed in transactions"

	inAddedPartition event = "messages in added partitions"
	purged           event = "sequences purged"
	compactedAway    event = "messages compacted away"
	survivorJobs     event = "jobs after a compaction"

	keyedJobs   event = "jobs in order per key"
	keyedRetry  event = "retries in order per key"
	redriven    event = "dead letters redriven"
	copySkipped event = "redriven copies that readers and a Kafka group skipped"
	rocketSends event = "RocketMQ sends"
	rocketJobs  event = "RocketMQ jobs"

	httpSends       event = "HTTP publishes"
	rawPublishes    event = "raw HTTP publishes"
	httpJobs        event = "HTTP jobs"
	ackedInReceive  event = "jobs acknowledged in a receive"
	heldInARecreate event = "jobs held while their topic was recreated"

	retriedNow      event = "messages retried by the operator"
	deadLetteredNow event = "messages dead-lettered by the operator"

	straddled    event = "jobs across a transfer"
	declined     event = "publishes declined"
	shareJobs    event = "jobs of share workers"
	assignedJobs event = "jobs in the consumer protocol"

	leaderDelayed   event = "flushes delayed on a leader"
	followerDelayed event = "flushes delayed on a follower"
	leaderHeld      event = "disk requests hung on a leader"
	followerHeld    event = "disk requests hung on a follower"
	leaderFilled    event = "full disks reported by a leader"
	followerFilled  event = "full disks reported by a follower"
	slowReplaced    event = "slow leaders replaced"
	hungReplaced    event = "hung leaders replaced"

	leaderStalls      event = "short stalls that kept the leader"
	followerStalls    event = "short stalls of a follower"
	confirmedInAStall event = "publishes confirmed within a leader's stall"
	killedInAStall    event = "nodes killed in a stall"
	olderNodes        event = "nodes with an older broker"

	pipelined event = "pipelined Produce requests"
	wideJobs  event = "jobs of Run with a wide window"
	offloaded event = "messages read from a follower"

	incrementalFetches event = "fetches in a session"

	redrivenInAFault  event = "dead letters redriven in a fault"
	grownInAFault     event = "partitions added in a fault"
	compactedInAFault event = "compactions in a fault"
	reloaded          event = "certificates reloaded without a restart"
	securedPorts      event = "ports with TLS"

	loggedToAFullPipe     event = "log bytes queued behind a full pipe"
	stormHandshakes       event = "handshakes in a storm"
	clocksShifted         event = "clocks shifted"
	clocksCorrected       event = "clocks corrected"
	wrongClocksPassedOver event = "nodes kept from leading by their clock"
	delayedThroughAShift  event = "delayed jobs around a clock shift"
)

// tally counts the events of a run, so that a test can tell a feature that worked from one that was never reached.
type tally map[event]uint64

func newTally(p *Plan, rec *recorder) tally {
	h := &rec.history
	t := tally{sendfileNative: h.Sendfile.Native, sendfileKafka: h.Sendfile.Kafka, writtenOnce: h.WrittenOnce}
	maps.Copy(t, rec.events)
	stored := map[string]bool{}
	for _, e := range h.Log {
		stored[e.ID()] = true
		t.count(inAddedPartition, e.At.Partition >= p.partitions)
		t.count(redriven, e.RedrivenTo != "")
		t.count(copySkipped, e.RedrivenTo != "" && p.hasKafkaGroups() && len(h.Readers) > 0)
		t.count(redrivenInAFault, e.RedrivenTo != "" && (p.redriven == nil || e.RedrivenTo != p.redriven.name))
	}
	for _, m := range h.Messages {
		confirmed, endsTransaction := m.Outcome == check.Confirmed, m.Transaction == m.ID()
		t.count(kafkaCommitted, endsTransaction && confirmed && m.Decision == check.Commit)
		t.count(kafkaAborted, endsTransaction && confirmed && m.Decision == check.Abort)
		t.count(declined, m.Outcome == check.Declined)
		t.count(kafkaInDoubt, endsTransaction && !confirmed)
		t.count(rocketSends, confirmed && strings.HasSuffix(m.Producer.Name, rocketProducer.name))
		t.count(httpSends, confirmed && strings.HasSuffix(m.Producer.Name, httpClient.name))
		published := confirmed && (m.Decision == check.NoTransaction || m.Decision == check.Commit)
		t.count(compactedAway, p.compacted && !p.mayTrim() && len(h.Rollbacks) == 0 && published && !stored[m.ID()])
	}
	for _, j := range h.Jobs {
		g := p.groups[slices.IndexFunc(p.groups, func(g *groupPlan) bool { return g.name == j.Group })]
		t.count(ackedInTransaction, g.commitsInTransactions() && j.Acknowledged != 0)
		t.count(shareJobs, strings.HasSuffix(j.Worker, shareWorker.name))
		t.count(httpJobs, strings.HasSuffix(j.Worker, httpClient.name))
		t.count(assignedJobs, g.assignsOnServer())
		t.count(secondaryJobs, p.offsetsHome(g) != "" && h.Homes[j.At.Partition] == replicaGroupName(1))
		t.count(delayedThroughAShift, g.native() && j.Key == delayedKey)
		t.count(wideJobs, g.runsWide())
		t.count(survivorJobs, g == p.survivors)
		t.count(keyedJobs, g.byKey && j.Key != "")
		t.count(keyedRetry, g.byKey && j.Key != "" && j.Attempt > 1)
		t.count(rocketJobs, strings.Contains(j.Worker, rocketProducer.name))
	}
	t.countKafkaDelays(p, h)
	for partition, removed := range h.Removed {
		if slices.ContainsFunc(h.Purges, func(p check.Purge) bool { return p.Before.Partition == partition }) {
			t[purged] += when(!p.mayTrim(), removed)
		}
	}
	return t
}

func (t tally) count(e event, happened bool) { t[e] += when(happened, uint64(1)) }

// count adds events that the history does not show.
func (r *run) count(e event, n int) {
	r.rec.update(func(*check.History) { r.rec.events[e] += uint64(n) })
}

func (r *run) happened(e event) (yes bool) {
	r.rec.update(func(h *check.History) {
		yes = r.rec.events[e] > 0 ||
			(e == sendfileNative && h.Sendfile.Native > 0) || (e == sendfileKafka && h.Sendfile.Kafka > 0)
	})
	return yes
}

// String has a semicolon before each event that happened.
func (t tally) String() string {
	var b strings.Builder
	for _, e := range slices.Sorted(maps.Keys(t)) {
		if t[e] > 0 {
			fmt.Fprintf(&b, "; %d %s", t[e], e)
		}
	}
	return b.String()
}
