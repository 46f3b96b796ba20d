package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// leaderLeasePollInterval is how often a reader checks the leader lease again after waitIfNoLeaderLease has stopped
// it.
const leaderLeasePollInterval = 100 * time.Millisecond

// cancelStateOf returns whether a message of the reader's partition is cancelled.
func (rd *groupReader) cancelStateOf(seq ledger.Sequence) jobs.CancelState {
	return rd.loop.jobs.Marks.StateOf(&rd.part.Partition, seq)
}

// needsLeaderLease reports whether the reader may deliver only while this node holds the leader lease. That applies to
// work queues, and to topics that have rows for PUB_ONCE or CANCEL. Without the lease, a new leader could be cancelling
// the same messages, or using up a queue's limits a second time. Other readers keep delivering without a quorum.
func (rd *groupReader) needsLeaderLease() bool {
	d := rd.loop
	if rd.group.workQueue != nil {
		return true
	}
	return d.jobs.HasRows() && d.jobs.HasRowsOfTopic(&rd.part.Partition)
}

// waitIfNoLeaderLease reports whether the reader has to wait because another node may have become the leader. If so,
// it schedules a wake-up to check again.
func (rd *groupReader) waitIfNoLeaderLease() bool {
	d := rd.loop
	if d.service.state.FrozenReason == "" && !d.service.cfg.Replica.leaseHasEnded() {
		return false
	}
	d.delayScheduler.wakeAfter(rd, leaderLeasePollInterval)
	return true
}

// checkCancel returns why a partition's groups do not allow a message to be cancelled now, or nil. The error
// texts name no group, because the publisher may lack the permission to see the groups.
func checkCancel(readers []*groupReader, seq ledger.Sequence, m *logread.StoredMessage, wallMs uint64) *port.Refusal {
	var retry *port.Refusal
	groups, finished := 0, 0
	// A group can be past a message that has never run, because of its start position, a reset or its tags.
	mayHaveRun := !isFarFromDue(m, wallMs)
	for _, rd := range readers {
		done := rd.hasFinished(seq, m)
		switch standing := ledger.OverridesOf(rd.cur).Standing(seq); {
		case standing == ledger.WithConsumer:
			return port.NewRefusal(protocol.CodeMessageInFlight,
				"a consumer has the message and may be running it, so it was not cancelled")
		case standing == ledger.OutcomePending:
			retry = port.NewRefusal(protocol.CodeBackpressure, "the outcome of an attempt is being stored: retry")
		case !rd.cur.Recorded():
			retry = port.NewRefusal(protocol.CodeBackpressure, "a group of the topic is being created or reset: retry")
		case !done && rd.loop.advisoryLeaseSaver.mayBeRunning(rd, seq):
			return port.NewRefusal(protocol.CodeMessageInFlight, "a consumer got the message before a restart or "+
				"a change of leader and may be running it until its lease ends, so it was not cancelled")
		case !done && mayHaveRun && rd.loop.advisoryLeaseSaver.uncommittedDetachCount > 0:
			retry = port.NewRefusal(protocol.CodeBackpressure, "the leases of a stopping node are being stored: retry")
		case !done && mayHaveRun && rd.earlierAttemptMayBeRunning(seq):
			retry = port.NewRefusal(protocol.CodeBackpressure, "the leader has just changed or restarted, "+
				"and a consumer may still be running the message: retry in a few seconds")
		}
		if rd.group.temporary {
			continue
		}
		groups++
		if done {
			finished++
		}
	}
	if retry == nil && mayHaveRun && groups > 0 && finished == groups {
		return port.NewRefusal(protocol.CodeMessageFinished, "")
	}
	return retry
}

// hasFinished reports whether the reader's group has finished a message, so that only a reset could deliver it again.
func (rd *groupReader) hasFinished(seq ledger.Sequence, m *logread.StoredMessage) bool {
	scheduled := m.DelayMs > 0 && rd.cur.Scheduled(seq, m.DueMs())
	return seq < rd.cur.Next() && rd.cur.Ended(seq) && !scheduled
}

// skipCancelledIfWaiting skips a cancelled message that is waiting for a retry, for its delay or for an earlier message
// of its key, so that it does not hold up other messages. Any other cancelled message is skipped later, when it is the
// next one to be sent.
func (rd *groupReader) skipCancelledIfWaiting(seq ledger.Sequence) {
	if rd.cur.Recorded() && ledger.WaitlistOf(rd.cur).Has(seq) {
		rd.loop.skipMessages(rd, seq, 1)
	}
}

// skipCancelledWaiters calls skipCancelledIfWaiting for every cancelled message that is still waiting after recovery. A
// cancellation commits before the skips that it causes, so a crash can lose those skips.
func (rd *groupReader) skipCancelledWaiters() {
	if !rd.loop.jobs.Marks.HasCancellations() {
		return
	}
	for seq := range ledger.WaitlistOf(rd.cur).All() {
		if rd.cancelStateOf(seq) == jobs.Cancelled {
			rd.skipCancelledIfWaiting(seq)
		}
	}
}

// endBeforeCancelled shortens an offer so that its frame ends before the next cancelled message.
func (o *frameOffer) endBeforeCancelled(rd *groupReader) {
	if !mutant.Is("cancelled-sent-in-frame") {
		limit := &o.ledgerAndPullLimit
		limit.count = rd.loop.jobs.Marks.CountUncancelled(&rd.part.Partition, o.seq, limit.count)
	}
}

// isFarFromDue reports whether a message is due so far in the future that no earlier leader can have delivered it,
// even with a clock that was slightly ahead.
func isFarFromDue(m *logread.StoredMessage, wallMs uint64) bool {
	latestMs := wallMs + clockSetBackToleranceMs
	return m.StoredAtMs <= latestMs && m.DueMs() > latestMs
}
