package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// stallAfter is how long a partition must have had work and no ACK before a transient reason counts as a stall. At any
// instant a busy group may be out of credit, or wait for a key or a transaction. Stalls are found by comparing
// successive statistics, so deliveries and ACKs pay nothing for this.
const stallAfter = 2 * time.Second

// stuckKeyAfter is how long one failed job must have held back its key, if other keys are moving. A job that succeeds
// after one or two of the default retry delays does not count.
const stuckKeyAfter = 5 * time.Second

// stallWatch holds what earlier statistics have observed of a reader.
type stallWatch struct {
	// unfinishedDueMessages counts its unfinished messages that are due, and finishedMessages the acknowledged and
	// skipped ones.
	unfinishedDueMessages, finishedMessages uint64
	// The reader counts as moving until movingUntil, and cannot count as stalled before earliestStallAt.
	movingUntil, earliestStallAt time.Duration
	// stuckKeySeq is the message on which a key was found to be stuck, or 0.
	stuckKeySeq ledger.Sequence
	failedKey   failedKeyWatch
}

// failedKeyWatch follows the oldest failed job that holds back later ones of its key.
type failedKeyWatch struct {
	seq     ledger.Sequence // 0 if there is none
	stuckAt time.Duration
}

// observeProgress updates the reader's stallWatch with its current counters. due includes the messages in flight.
func (rd *groupReader) observeProgress(cs *ledger.Stats, due uint64) {
	w, later := &rd.stallWatch, rd.loop.leaseNow+stallAfter
	if finished := cs.Run.Acked + cs.Run.Skipped; finished != w.finishedMessages {
		*w = stallWatch{finishedMessages: finished, movingUntil: later, failedKey: w.failedKey}
	}
	if seq := ledger.Inspect(rd.cur).FailedKeyHead(); seq != w.failedKey.seq {
		w.failedKey = failedKeyWatch{seq, rd.loop.leaseNow + stuckKeyAfter}
	}
	if w.unfinishedDueMessages == 0 {
		w.earliestStallAt = later
	}
	w.unfinishedDueMessages = due + rd.countHeldByOpenTxn()
}

// countHeldByOpenTxn counts the messages that an open Kafka transaction holds back.
func (rd *groupReader) countHeldByOpenTxn() uint64 { return uint64(rd.part.Last - rd.part.Stable()) }

// stallFinder explains why the partitions of one group are not moving. It needs a pause.
type stallFinder struct {
	// groupReason is the reason that applies to every partition, if there is one.
	groupReason stat.StallReason
	// ownersWithRecentAck has the owners with a recent ACK. nil stands for all members of a work queue.
	ownersWithRecentAck map[*consumer]bool
	// workQueueCanTake is set if some member of a work queue can take a message.
	workQueueCanTake bool
	// limited is set if a limit of the work queue holds jobs back, which is no stall.
	limited bool
}

// findStalls sets the stalls of g, whose readers have just been observed.
func (s *Service) findStalls(g *GroupStats, gd *groupDelivery) {
	if gd.tracksRedrive || gd.temporary {
		return
	}
	f := stallFinder{groupReason: s.groupStallReason(gd), ownersWithRecentAck: map[*consumer]bool{}}
	f.limited = g.LimitedBy != ""
	for rd := range gd.readers() {
		if rd.loop.leaseNow < rd.stallWatch.movingUntil {
			f.ownersWithRecentAck[rd.con] = true
		}
	}
	for _, con := range gd.members {
		f.workQueueCanTake = f.workQueueCanTake || (con.workQueue != nil && con.canTakeMore())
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
	case s.state.Frozen != "" || s.state.Failed != "":
		return stat.StallReadOnly
	case len(g.members) == 0:
		return stat.StallNoMembers
	}
	return ""
}

// canTakeMore reports whether the consumer asks for messages and has credit for the next one.
func (con *consumer) canTakeMore() bool {
	return con.acceptsMessages() && con.credit.availableCount > 0 && con.credit.availableBytes > 0 && len(con.creditWaiters) == 0
}

func (f *stallFinder) stallOf(rd *groupReader) stat.Stall {
	reason, seq := f.reasonOf(rd)
	hidesKey := reason == "" || reason == stat.StallNoCredit || reason == stat.StallInFlight
	if key := rd.stallWatch.failedKey; hidesKey && key.seq != 0 && key.stuckAt <= rd.loop.leaseNow {
		reason, seq = stat.StallStuckKey, key.seq
	}
	s := stat.Stall{Reason: reason, Messages: rd.stallWatch.unfinishedDueMessages, Sequence: uint64(seq)}
	if seq != 0 {
		p := rd.cur.Progress(seq)
		s.Failures = p.Failures
		if p.Stage == ledger.StageRetrying {
			s.RetryInMs = max(p.At-rd.loop.leaseNow, 0).Milliseconds()
		}
	}
	return s
}

func (f *stallFinder) reasonOf(rd *groupReader) (stat.StallReason, ledger.Sequence) {
	switch w := &rd.stallWatch; {
	case w.unfinishedDueMessages == 0:
		return "", 0
	case f.groupReason != "":
		return f.groupReason, 0
	case rd.loop.ledger.err != nil:
		return stat.StallReadOnly, 0
	case rd.readFaultText != "":
		return stat.StallUnreadable, 0
	case rd.loop.leaseNow < w.earliestStallAt:
		return "", 0
	case w.unfinishedDueMessages == rd.countHeldByOpenTxn():
		return stat.StallTransaction, 0
	case rd.group.workQueue == nil && (rd.con == nil || rd.draining):
		return stat.StallRebalancing, 0
	}
	return f.cursorReason(rd)
}

// cursorReason explains why a partition that has consumers makes no progress.
func (f *stallFinder) cursorReason(rd *groupReader) (stat.StallReason, ledger.Sequence) {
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
	case obstacle != ledger.ObstacleNone && !rd.group.opts.Ordered && rd.countHeldByOpenTxn() > 0:
		return stat.StallTransaction, 0
	case f.limited:
		return "", 0
	case f.ownersWithRecentAck[rd.con] && (obstacle == ledger.ObstacleNone || !rd.group.opts.Ordered):
		return "", 0 // nothing is blocked, and its consumers are at work in other partitions
	case obstacle == ledger.ObstacleRetry:
		return stat.StallRetries, seq
	case obstacle == ledger.ObstacleLease:
		return stat.StallInFlight, seq
	case !f.workQueueCanTake && (rd.con == nil || !rd.con.canTakeMore()):
		return stat.StallNoCredit, 0
	case rd.cur.InFlight() > 0: // the next message needs more bytes of credit, or an idle member
		return stat.StallInFlight, 0
	}
	return "", 0
}
