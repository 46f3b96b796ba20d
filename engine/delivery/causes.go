package delivery

import (
	"cmp"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// causeFinder says what holds the readers of one group, for both stalls and waits. The loops must be paused.
type causeFinder struct {
	group *groupDelivery
	// groupCause holds every reader, if it is set.
	groupCause *stat.Cause
	// queueLimit is set if a work queue may start no job now. closestMember is the cause for the member of a work queue
	// that is closest to taking one.
	queueLimit, closestMember *stat.Cause
}

func newCauseFinder(s *Service, g *groupDelivery) causeFinder {
	f, now := causeFinder{group: g}, s.loops[0].monotonicNow
	// Such a queue delivers nothing while jobs may be running that it does not know of.
	isExclusive := g.workQueue != nil && (g.cursorOptions.ByKey || g.limitsInFlight)
	switch {
	case g.paused && s.isWithheld(g.id):
		f.groupCause = stat.CauseUnconfirmed
	case g.paused:
		f.groupCause = stat.CausePaused
	case s.state.FrozenReason != "" || s.state.FailureReason != "" || (isExclusive && s.state.Fenced):
		f.groupCause = stat.CauseReadOnly
	case len(g.members) == 0:
		f.groupCause = stat.CauseNoMembers
	case isExclusive && g.disconnectedMembers.awaitsResumes(now):
		f.queueLimit = stat.CauseRebalancing
	case g.workQueue != nil:
		f.queueLimit, f.closestMember = limitCauses[g.workQueue.activeLimitName(now)], closestMemberCause(g.members)
	}
	return f
}

var limitCauses = map[string]*stat.Cause{inFlightLimitName: stat.CauseMaxInFlight, rateLimitName: stat.CauseMaxRate}

func closestMemberCause(members map[uint64]*consumer) *stat.Cause {
	closest := stat.CauseConsumers
	for _, con := range members {
		switch memberCause(con) {
		case stat.CauseBacklog:
			return stat.CauseBacklog
		case stat.CauseConnection:
			closest = stat.CauseConnection
		}
	}
	return closest
}

// memberCause returns what keeps a message that is ready from a member. If nothing does, it is the broker's turn.
func memberCause(con *consumer) *stat.Cause {
	hasCredit := con.credit.availableMessages > 0 && con.credit.availableBytes > 0 && len(con.creditWaiters) == 0
	switch {
	case con.congested:
		return stat.CauseConnection
	case !con.acceptsMessages() || !hasCredit || con.holdsSuspect:
		return stat.CauseConsumers
	}
	return stat.CauseBacklog
}

// outageOf returns the cause that stops a reader whatever its messages are, or nil.
func (f *causeFinder) outageOf(rd *groupReader) *stat.Cause {
	switch {
	case f.groupCause != nil:
		return f.groupCause
	case rd.loop.ledger.fatalErr != nil:
		return stat.CauseReadOnly
	case rd.readFaultText != "":
		return stat.CauseUnreadable
	}
	return nil
}

// causeOf returns what holds a reader that has work, and the message that it waits for, or 0. The parameter due counts
// its due messages, without those that an open transaction holds. A call can cost a pass over the open messages.
func (f *causeFinder) causeOf(rd *groupReader, due uint64) (*stat.Cause, ledger.Sequence) {
	member, isOrdered := f.closestMember, rd.group.cursorOptions.Ordered
	switch outage := f.outageOf(rd); {
	case outage != nil:
		return outage, 0
	case due == 0:
		return stat.CauseTransaction, 0
	case rd.group.workQueue != nil:
	case rd.owner == nil || rd.beingRevoked:
		return stat.CauseRebalancing, 0
	default:
		member = memberCause(rd.owner)
	}
	w := cmp.Or(rd.stallWatch, &unwatched)
	obstacle, seq := ledger.FindObstacle(rd.cur, rd.loop.leaseNow, w.stuckKeySeq)
	nothingIsReady := obstacle != ledger.ObstacleNone
	hasBlockedMessages := rd.cur.Behind() > 0 || (isOrdered && nothingIsReady && rd.cur.Next() <= rd.cur.Last())
	switch {
	case obstacle == ledger.ObstacleKey:
		return stat.CauseStuckKey, seq
	case obstacle == ledger.ObstacleDeadLetter:
		return stat.CauseDeadLetters, seq
	case obstacle == ledger.ObstacleRoom:
		return stat.CauseOpenLimit, 0
	case obstacle == ledger.ObstacleDelay:
		return stat.CauseDelayed, seq
	case w.hasStuckKey:
		return stat.CauseStuckKey, w.failedKeyHead
	case nothingIsReady && !isOrdered && !hasBlockedMessages && rd.countHeldByOpenTxn() > 0:
		return stat.CauseTransaction, 0
	case f.queueLimit != nil:
		return f.queueLimit, 0
	case obstacle == ledger.ObstacleRetry && (rd.cur.InFlight() == 0 || rd.cur.Waiting() > rd.cur.InFlight()):
		return stat.CauseRetries, seq
	case member == stat.CauseConnection, member == stat.CauseConsumers && !nothingIsReady:
		return member, 0
	case hasBlockedMessages:
		return stat.CauseOrder, seq
	case nothingIsReady, rd.awaitsAcknowledgements():
		return stat.CauseUnacknowledged, seq
	}
	return stat.CauseBacklog, 0
}

// awaitsAcknowledgements reports whether the next message needs more bytes of credit, or an idle member.
func (rd *groupReader) awaitsAcknowledgements() bool {
	return rd.cur.InFlight() > 0 && (rd.inReadersWithSuspects || rd.lastUnsentSeq >= rd.cur.Next())
}

// countHeldByOpenTxn counts the messages that an open Kafka transaction holds back.
func (rd *groupReader) countHeldByOpenTxn() uint64 { return uint64(rd.part.Last - rd.part.StableEnd()) }
