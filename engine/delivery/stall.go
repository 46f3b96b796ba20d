package delivery

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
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
	stuckKeySeq ledger.Sequence
	// failedKeyHead is the oldest failed job that blocks later jobs of its key, or 0. It has done so since blockedAt.
	failedKeyHead ledger.Sequence
	blockedAt     time.Duration
	// hasStuckKey is set if that has lasted for stuckKeyThreshold, and isLate if the time lag exceeds stat.LateAfter.
	hasStuckKey, isLate bool
}

// unwatched stands in for the stallWatch of a reader that has none yet. It never changes.
var unwatched stallWatch

// observeProgress updates the reader's stallWatch with its current counters. The parameter due is the number of due
// messages, including those in flight.
func (rd *groupReader) observeProgress(cs *ledger.Stats, due uint64, lagMs int64) {
	finished := cs.Run.Acked + cs.Run.Skipped
	if rd.stallWatch == nil {
		if finished == 0 && cs.Unsettled == 0 && rd.countHeldByOpenTxn() == 0 {
			return
		}
		rd.stallWatch = new(stallWatch)
	}
	w, later := rd.stallWatch, rd.loop.leaseNow+stallThreshold
	if finished != w.finishedMessageCount {
		w.finishedMessageCount, w.countsAsProgressingUntil, w.stuckKeySeq = finished, later, 0
		w.earliestStallAt = later
	}
	if seq := ledger.Inspect(rd.cur).FailedKeyHead(); seq != w.failedKeyHead {
		w.failedKeyHead, w.blockedAt = seq, rd.loop.leaseNow
	}
	w.hasStuckKey = w.failedKeyHead != 0 && rd.loop.leaseNow-w.blockedAt >= stuckKeyThreshold
	w.isLate = lagMs > stat.LateAfter.Milliseconds()
	if w.unfinishedDueCount == 0 {
		w.earliestStallAt = later
	}
	w.unfinishedDueCount = due + rd.countHeldByOpenTxn()
}

// findStalls fills in the stalls of the group and its partitions in g. observeProgress must just have been called for
// each reader of gd.
func (s *Service) findStalls(g *GroupStats, gd *groupDelivery) {
	if gd.tracksRedrive || gd.temporary {
		return
	}
	f := newCauseFinder(s, gd)
	// Partitions of a work queue have no owner, so the key nil stands for all of its members.
	ownersWithRecentAck := map[*consumer]bool{}
	for rd := range gd.readers() {
		if rd.stallWatch != nil && rd.loop.leaseNow < rd.stallWatch.countsAsProgressingUntil {
			ownersWithRecentAck[rd.owner] = true
		}
	}
	for i := range g.Parts {
		var part stat.Stall
		for _, set := range gd.readerSets {
			if i < len(set.readers) && cmp.Or(set.readers[i].stallWatch, &unwatched).unfinishedDueCount > 0 {
				rd := set.readers[i]
				part.Add(f.stallOf(rd, ownersWithRecentAck[rd.owner]))
			}
		}
		part.Partition, part.Partitions = i, 1
		g.Stall.Add(part)
		if part.Reason != "" && !part.Reason.WholeGroup() {
			g.Parts[i].Stall = new(part)
		}
	}
}

// stallOf returns the cause of a reader with work, if it is not moving or is late. ownerIsBusy is set if its
// consumers have recently finished a message of any partition.
func (f *causeFinder) stallOf(rd *groupReader, ownerIsBusy bool) stat.Stall {
	w := rd.stallWatch
	isMoving := rd.loop.leaseNow < w.earliestStallAt && f.outageOf(rd) == nil && !w.hasStuckKey
	if isMoving && !w.isLate {
		return stat.Stall{}
	}
	cause, seq := f.causeOf(rd, w.unfinishedDueCount-rd.countHeldByOpenTxn())
	switch cause { // with these, a partition may only be waiting for its turn
	case stat.CauseConsumers, stat.CauseConnection:
		isMoving = isMoving || ownerIsBusy
	case stat.CauseRetries, stat.CauseOrder, stat.CauseUnacknowledged:
		isMoving = isMoving || (ownerIsBusy && !f.group.cursorOptions.Ordered)
	case stat.CauseStuckKey:
		w.stuckKeySeq = seq
	}
	if isMoving && !w.isLate {
		return stat.Stall{}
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
