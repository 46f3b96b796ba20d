package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// quorumPollInterval is how often a reader that holdWithoutLeaderLease has stopped checks again.
const quorumPollInterval = 100 * time.Millisecond

// markOf returns whether a message of the reader's partition is cancelled.
func (rd *groupReader) markOf(seq ledger.Sequence) markState {
	return rd.loop.jobs.marks.stateOf(rd.part, seq)
}

// needsLeaderLease reports whether a reader must not deliver while another node may lead. That leader could cancel its
// messages, or allow the whole of a queue's limits too. Other readers continue without a quorum.
func (rd *groupReader) needsLeaderLease() bool {
	d := rd.loop
	if rd.group.workQueue != nil && d.topics.FeatureLevel() >= feature.Cancel.Level {
		return true
	}
	if !d.jobs.hasRows() {
		return false
	}
	key := d.jobs.marks.keyOf(rd.part, 0)
	return d.jobs.ids.TopicLen(key)+d.jobs.marks.TopicLen(key) > 0
}

// holdWithoutLeaderLease reports whether another node may lead by now, and then schedules a wake-up.
func (rd *groupReader) holdWithoutLeaderLease() bool {
	d := rd.loop
	if d.s.state.Frozen == "" && !d.s.cfg.Replica.leaseHasEnded() {
		return false
	}
	d.delays.wakeAfter(rd, quorumPollInterval)
	return true
}

// checkCancel returns why the groups of p do not allow a message to be cancelled now, or nil. The texts name no group,
// since a publisher may not be allowed to know them.
func checkCancel(p *partition, seq ledger.Sequence, m *storedMessage) *port.Refusal {
	var retry *port.Refusal
	groups, finished := 0, 0
	for _, rd := range p.readers {
		done := rd.hasFinished(seq, m)
		switch standing := ledger.OverridesOf(rd.cur).Standing(seq); {
		case standing == ledger.WithConsumer:
			return port.Refused(protocol.CodeMessageInFlight,
				"a consumer has the message and may be running it, so it was not cancelled")
		case standing == ledger.OutcomePending:
			retry = port.Refused(protocol.CodeBackpressure, "the outcome of an attempt is being stored: retry")
		case !rd.cur.Recorded():
			retry = port.Refused(protocol.CodeBackpressure, "a group of the topic is being created or reset: retry")
		case !done && rd.mayRunEarlierAttempt(seq) && !m.isFarFromDue(rd.loop.wallMs):
			retry = port.Refused(protocol.CodeBackpressure, "the leader has just changed or restarted, "+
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
	if retry == nil && groups > 0 && finished == groups {
		return port.Refused(protocol.CodeMessageFinished, "")
	}
	return retry
}

// hasFinished reports whether the reader's group will not get a message again, unless it is reset.
func (rd *groupReader) hasFinished(seq ledger.Sequence, m *storedMessage) bool {
	scheduled := m.delayMs > 0 && rd.cur.Scheduled(seq, m.dueMs())
	return seq < rd.cur.Next() && rd.cur.Ended(seq) && !scheduled
}

// skipIfWaiting skips a cancelled message that waits for its retry, its delay or its key, so that it holds up no
// others. A fresh message, or one in a span, is skipped when the cursor offers it.
func (rd *groupReader) skipIfWaiting(seq ledger.Sequence) {
	if rd.cur.Recorded() && ledger.WaitlistOf(rd.cur).Has(seq) {
		rd.loop.skipMessages(rd, seq, 1)
	}
}

// skipCancelledWaiters repeats skipIfWaiting after recovery, since a mark commits before its skips.
func (rd *groupReader) skipCancelledWaiters() {
	if !rd.loop.jobs.marks.inUse() {
		return
	}
	for seq := range ledger.WaitlistOf(rd.cur).All() {
		if rd.markOf(seq) == marked {
			rd.skipIfWaiting(seq)
		}
	}
}

// endBeforeMarks shortens an offer so that its frame has no cancelled message.
func (o *frameOffer) endBeforeMarks(rd *groupReader) {
	if !mutant.Is("cancelled-sent-in-frame") {
		limit := &o.ledgerAndPullLimit
		limit.count = rd.loop.jobs.marks.countUnmarked(rd.part, o.seq, limit.count)
	}
}
