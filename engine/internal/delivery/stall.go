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

// hasStuckKey reports whether one failed job has blocked its key for stuckKeyThreshold.
func (rd *groupReader) hasStuckKey() bool {
	w := rd.stallWatch
	return w != nil && w.blockingFailedJob.seq != 0 && w.blockingFailedJob.stuckAt <= rd.loop.leaseNow
}

// stallFinder decides which readers of one group are reported as stalled. The loops must be paused.
type stallFinder struct {
	causeFinder
	// ownersWithRecentAck is the set of consumers that own a partition which has recently made progress. Partitions of
	// a work queue have no owner, so the key nil stands for all of its members.
	ownersWithRecentAck map[*consumer]bool
}

// findStalls fills in the stalls of the group and its partitions in g. observeProgress must just have been called for
// each reader of gd.
func (s *Service) findStalls(g *GroupStats, gd *groupDelivery) {
	if gd.tracksRedrive || gd.temporary {
		return
	}
	f := stallFinder{newCauseFinder(s, gd), map[*consumer]bool{}}
	for rd := range gd.readers() {
		if rd.stallWatch != nil && rd.loop.leaseNow < rd.stallWatch.countsAsProgressingUntil {
			f.ownersWithRecentAck[rd.owner] = true
		}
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

func (f *stallFinder) stallOf(rd *groupReader) stat.Stall {
	w := rd.stallWatch
	if w == nil || w.unfinishedDueCount == 0 {
		return stat.Stall{}
	}
	isBlocked := f.outageOf(rd) != nil || rd.hasStuckKey()
	isMoving, isLate := !isBlocked && rd.loop.leaseNow < w.earliestStallAt, rd.isLate()
	if isMoving && !isLate {
		return stat.Stall{}
	}
	cause, seq := f.causeOf(rd, w.unfinishedDueCount-rd.countHeldByOpenTxn())
	isMoving = isMoving || f.isBusyElsewhere(rd, cause)
	if isMoving && !isLate {
		return stat.Stall{}
	}
	if cause == stat.CauseStuckKey {
		w.stuckKeySeq = seq
	}
	s := stat.Stall{
		Reason: cause.Stall, Wait: cause.Wait, Late: isMoving, Messages: w.unfinishedDueCount, Sequence: uint64(seq),
	}
	if seq != 0 {
		p := rd.cur.Progress(seq)
		s.Failures = p.Failures
		if p.Stage == ledger.StageRetrying {
			s.RetryInMs = max(p.At-rd.loop.leaseNow, 0).Milliseconds()
		}
	}
	return s
}

// isBusyElsewhere reports whether the partition is not blocked, and its consumers are busy with other partitions.
func (f *stallFinder) isBusyElsewhere(rd *groupReader, cause *stat.Cause) bool {
	awaitsMember := cause == stat.CauseConsumers || cause == stat.CauseConnection
	awaitsMessage := cause.Stall == stat.StallRetries || cause.Stall == stat.StallInFlight
	return f.ownersWithRecentAck[rd.owner] && (awaitsMember || (awaitsMessage && !rd.group.cursorOptions.Ordered))
}
