package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// stallThreshold is how long a partition must have had due messages and no ACK before it is reported as stalled. It
// applies only to causes that usually pass quickly. Even a healthy group is often out of credit for a moment, or waits
// for a key or a transaction. Stalls are found by comparing successive collections of statistics, so detecting them
// adds no cost to deliveries and ACKs.
const stallThreshold = 2 * time.Second

// stuckKeyThreshold is how long one failed job must have blocked its key before the key is reported as stuck while
// other keys make progress. It is long enough to ignore a job that succeeds after one or two of the default retry
// delays.
const stuckKeyThreshold = 5 * time.Second

// stallWatch holds the state of a reader as of the previous collection of statistics, for detecting stalls.
type stallWatch struct {
	// unfinishedDueCount counts its unfinished messages that are due, and finishedMessageCount the acknowledged and
	// skipped ones.
	unfinishedDueCount, finishedMessageCount uint64
	// The reader counts as making progress until countsAsProgressingUntil, and cannot count as stalled before
	// earliestStallAt. Both times are on the lease clock.
	countsAsProgressingUntil, earliestStallAt time.Duration
	// stuckKeySeq is the message on which a key was found to be stuck, or 0.
	stuckKeySeq       ledger.Sequence
	blockingFailedJob blockingJobWatch
}

// blockingJobWatch tracks the oldest failed job that blocks later jobs of its key. The key counts as stuck from stuckAt
// on.
type blockingJobWatch struct {
	seq     ledger.Sequence // 0 if there is none
	stuckAt time.Duration
}

// observeProgress updates the reader's stallWatch with its current counters. The parameter due is the number of due
// messages, including those in flight.
func (rd *groupReader) observeProgress(cs *ledger.Stats, due uint64) {
	finished := cs.Run.Acked + cs.Run.Skipped
	if rd.stallWatch == nil {
		if finished == 0 && cs.Unsettled == 0 && rd.countHeldByOpenTxn() == 0 {
			return
		}
		rd.stallWatch = new(stallWatch)
	}
	w, later := rd.stallWatch, rd.loop.leaseNow+stallThreshold
	if finished != w.finishedMessageCount {
		*w = stallWatch{
			finishedMessageCount: finished, countsAsProgressingUntil: later, blockingFailedJob: w.blockingFailedJob,
		}
	}
	if seq := ledger.Inspect(rd.cur).FailedKeyHead(); seq != w.blockingFailedJob.seq {
		w.blockingFailedJob = blockingJobWatch{seq, rd.loop.leaseNow + stuckKeyThreshold}
	}
	if w.unfinishedDueCount == 0 {
		w.earliestStallAt = later
	}
	w.unfinishedDueCount = due + rd.countHeldByOpenTxn()
}

// countHeldByOpenTxn counts the messages that an open Kafka transaction holds back.
func (rd *groupReader) countHeldByOpenTxn() uint64 { return uint64(rd.part.Last - rd.part.StableEnd()) }

// stallFinder explains why the partitions of one group are not moving. The loops must be paused.
type stallFinder struct {
	// groupReason is the reason that applies to every partition, if there is one.
	groupReason stat.StallReason
	// ownersWithRecentAck is the set of consumers that own a partition which has recently made progress. Partitions of
	// a work queue have no owner, so the key nil stands for all of its members.
	ownersWithRecentAck map[*consumer]bool
	// someMemberCanReceive is set if the group is a work queue and one of its members can take a message.
	someMemberCanReceive bool
	// heldByQueueLimit is set if a limit of the work queue is holding jobs back. That is not reported as a stall.
	heldByQueueLimit bool
}

// findStalls fills in the stalls of the group and its partitions in g. observeProgress must just have been called for
// each reader of gd.
func (s *Service) findStalls(g *GroupStats, gd *groupDelivery) {
	if gd.tracksRedrive || gd.temporary {
		return
	}
	f := stallFinder{groupReason: s.groupStallReason(gd), ownersWithRecentAck: map[*consumer]bool{}}
	f.heldByQueueLimit = g.LimitedBy != ""
	for rd := range gd.readers() {
		if rd.stallWatch != nil && rd.loop.leaseNow < rd.stallWatch.countsAsProgressingUntil {
			f.ownersWithRecentAck[rd.owner] = true
		}
	}
	for _, con := range gd.members {
		f.someMemberCanReceive = f.someMemberCanReceive || (con.workQueue != nil && con.canTakeMore())
	}
	for i := range g.Parts {
		var part stat.Stall
		for _, set := range gd.readerSets {
			if i < len(set.readers) {
				part.Add(f.stallOf(set.readers[i]))
			}
		}
		part.Partition, part.Partitions = i, 1
		g.Stall.Add(part)
		if part.Reason != "" && !part.Reason.WholeGroup() {
			g.Parts[i].Stall = new(part)
		}
	}
}

func (s *Service) groupStallReason(g *groupDelivery) stat.StallReason {
	switch {
	case g.paused && s.isWithheld(g.id):
		return stat.StallUnconfirmed
	case g.paused:
		return stat.StallPaused
	case s.state.FrozenReason != "" || s.state.FailureReason != "":
		return stat.StallReadOnly
	case len(g.members) == 0:
		return stat.StallNoMembers
	}
	return ""
}

// canTakeMore reports whether the consumer asks for messages and has credit for the next one.
func (con *consumer) canTakeMore() bool {
	return con.acceptsMessages() && con.credit.availableMessages > 0 && con.credit.availableBytes > 0 &&
		len(con.creditWaiters) == 0
}

func (f *stallFinder) stallOf(rd *groupReader) stat.Stall {
	if rd.stallWatch == nil {
		return stat.Stall{}
	}
	reason, seq := f.stallReasonOf(rd)
	hidesKey := reason == "" || reason == stat.StallNoCredit || reason == stat.StallInFlight
	if key := rd.stallWatch.blockingFailedJob; hidesKey && key.seq != 0 && key.stuckAt <= rd.loop.leaseNow {
		reason, seq = stat.StallStuckKey, key.seq
	}
	s := stat.Stall{Reason: reason, Messages: rd.stallWatch.unfinishedDueCount, Sequence: uint64(seq)}
	if seq != 0 {
		p := rd.cur.Progress(seq)
		s.Failures = p.Failures
		if p.Stage == ledger.StageRetrying {
			s.RetryInMs = max(p.At-rd.loop.leaseNow, 0).Milliseconds()
		}
	}
	return s
}

func (f *stallFinder) stallReasonOf(rd *groupReader) (stat.StallReason, ledger.Sequence) {
	switch w := rd.stallWatch; {
	case w.unfinishedDueCount == 0:
		return "", 0
	case f.groupReason != "":
		return f.groupReason, 0
	case rd.loop.ledger.fatalErr != nil:
		return stat.StallReadOnly, 0
	case rd.readFaultText != "":
		return stat.StallUnreadable, 0
	case rd.loop.leaseNow < w.earliestStallAt:
		return "", 0
	case w.unfinishedDueCount == rd.countHeldByOpenTxn():
		return stat.StallTransaction, 0
	case rd.group.workQueue == nil && (rd.owner == nil || rd.beingRevoked):
		return stat.StallRebalancing, 0
	}
	return f.cursorStallReason(rd)
}

// cursorStallReason explains why a partition that has consumers makes no progress.
func (f *stallFinder) cursorStallReason(rd *groupReader) (stat.StallReason, ledger.Sequence) {
	switch obstacle, seq := ledger.FindObstacle(rd.cur, rd.loop.leaseNow, rd.stallWatch.stuckKeySeq); {
	case obstacle == ledger.ObstacleKey:
		rd.stallWatch.stuckKeySeq = seq
		return stat.StallStuckKey, seq
	case obstacle == ledger.ObstacleDeadLetter:
		return stat.StallDeadLetters, seq
	case obstacle == ledger.ObstacleRoom:
		return stat.StallOpenLimit, 0
	case obstacle == ledger.ObstacleDelay:
		return stat.StallDelayed, seq
	case obstacle != ledger.ObstacleNone && !rd.group.cursorOptions.Ordered && rd.countHeldByOpenTxn() > 0:
		return stat.StallTransaction, 0
	case f.heldByQueueLimit:
		return "", 0
	case f.ownersWithRecentAck[rd.owner] && (obstacle == ledger.ObstacleNone || !rd.group.cursorOptions.Ordered):
		return "", 0 // the partition is not blocked, and its consumers are busy with other partitions
	case obstacle == ledger.ObstacleRetry:
		return stat.StallRetries, seq
	case obstacle == ledger.ObstacleLease:
		return stat.StallInFlight, seq
	case !f.someMemberCanReceive && (rd.owner == nil || !rd.owner.canTakeMore()):
		return stat.StallNoCredit, 0
	case rd.cur.InFlight() > 0: // the next message needs more bytes of credit, or an idle member
		return stat.StallInFlight, 0
	}
	return "", 0
}
