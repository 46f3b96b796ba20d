package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// These delays are counted in checks: calls of Partition.QueuePassIfDue, which are Policy.CheckInterval apart.
const (
	// A partition counts as lagging when a pass has been due for this many checks.
	checksUntilLagging = 60
	// A failed pass is retried after checksAfterFailure checks, or after checksAfterParcelLimit if the journal had too
	// many parcels.
	checksAfterFailure     = 3
	checksAfterParcelLimit = 60
)

const (
	// rereadBytesPerSecond limits how often a pass may start only because its messages are old. Every pass reads all
	// parcels that have no filter, and such passes may read them at this average rate.
	rereadBytesPerSecond = 1 << 20
	// On a full disk, a pass is due once the partition's segments hold more than 1/fullDiskSegmentDivisor of the
	// segment size.
	fullDiskSegmentDivisor = 16
)

// Policy is a topic's settings at the time of a check. Times are in Unix milliseconds.
type Policy struct {
	NowMs uint64
	// Messages that were stored after TooNewAfterMs are not compacted yet. An uncompacted message that was stored
	// before OverdueBeforeMs makes a pass due.
	TooNewAfterMs, OverdueBeforeMs uint64
	// ReportOverdue is set if OverdueBeforeMs comes from a maximum lag that is shorter than the default. Only then are
	// overdue messages reported as a stall.
	ReportOverdue bool
	// A tombstone is dropped if the older messages of its key were removed before TombstoneCutoffMs.
	TombstoneCutoffMs uint64
	// SegmentBytes is the size of a segment. A pass is due by size only if it can compact more bytes than that.
	SegmentBytes uint64
	// CheckInterval is the time between two calls of Partition.QueuePassIfDue.
	CheckInterval time.Duration
}

// nextCheckMs returns the expected Unix time of the next check. Unless that check is late, this time is in the future.
func (p *Policy) nextCheckMs() uint64 { return p.NowMs + uint64(p.CheckInterval.Milliseconds()) }

// backlog tracks the size and age of a partition's uncompacted messages, which decide when a pass is due.
type backlog struct {
	policy Policy
	// uncompactedCommitBytes is the size of the uncompacted records that were committed while this node was leader.
	// lastCommitMs is the Unix time at which the last of them was committed.
	uncompactedCommitBytes, lastCommitMs uint64
	// sampledSeq is the sequence at which the oldest uncompacted records were last sampled. oldestTimestampMs is the
	// timestamp found there, and avgMessageBytes the average size of a message. The sample is used to estimate the
	// backlog that existed before this node became leader.
	sampledSeq                         wal.Sequence
	oldestTimestampMs, avgMessageBytes uint64
	// endedMidSegment is set if the last pass stopped before the end of the partition, which leaves a segment partly
	// compacted.
	endedMidSegment bool
	// compactedSegmentBytes estimates how many bytes of the partly compacted segment are already compacted.
	compactedSegmentBytes uint64
	// parcelBytesWithoutFilter is the size of the parcels that had no filter after the last pass. lastPassAt is the
	// monotonic time at which that pass completed.
	parcelBytesWithoutFilter uint64
	lastPassAt               time.Duration
	// These fields describe the last pass that failed for lack of disk space. diskFullScanEnd is where its scan ended,
	// and diskFullBudgetBytes is how much it was allowed to write.
	diskFullScanEnd     wal.Sequence
	diskFullBudgetBytes int64

	// dueSinceMs is the time at which compaction became due, and lastSeqWhenDue the partition's last sequence at that
	// time. Both are reset when compaction is no longer due or has passed that sequence. CheckStall uses them to detect
	// lag.
	lastSeqWhenDue wal.Sequence
	dueSinceMs     uint64
	// blockedByDelay is set if the last pass ended at a delayed message that is not due.
	blockedByDelay bool
	// lastErr is why the last pass failed, or nil. checksToSkip is how many checks must go by before the next attempt.
	lastErr      error
	checksToSkip int
}

// AddCommittedBytes adds newly committed records to the backlog. wallMs is the Unix time of their commit.
func (b *backlog) AddCommittedBytes(bytes int, wallMs uint64) {
	b.uncompactedCommitBytes, b.lastCommitMs = b.uncompactedCommitBytes+uint64(bytes), wallMs
}

func (b *backlog) recordCompletedPass(bytes uint64, partial bool) {
	b.uncompactedCommitBytes, b.endedMidSegment = b.uncompactedCommitBytes-min(b.uncompactedCommitBytes, bytes), partial
	b.compactedSegmentBytes = bytes % max(b.policy.SegmentBytes, 1)
	if !partial {
		b.compactedSegmentBytes = 0
	}
}

// firstUncompacted returns the first sequence that is still in the segments.
func (p *Partition) firstUncompacted() wal.Sequence { return max(p.log.First, 1) }
func (p *Partition) uncompactedMessageCount() uint64 {
	return uint64(max(p.log.Last+1, p.firstUncompacted()) - p.firstUncompacted())
}

func (p *Partition) uncompactedBytes() uint64 {
	if p.uncompactedMessageCount() == 0 {
		return 0
	}
	return max(p.uncompactedCommitBytes, p.uncompactedMessageCount()*p.avgMessageBytes)
}

// firstBlockedSequence returns the first sequence that a pass must not compact, because a consumer group has not
// finished it or an open transaction may include it.
func (p *Partition) firstBlockedSequence() wal.Sequence {
	unfinished, _ := p.groupProgress.OldestUnfinished()
	return min(unfinished, p.log.StableEnd()+1)
}

// dueBySize reports whether enough data has built up to be worth a pass, which may have to read every parcel. It counts
// the messages before the sequence end that are old enough to compact. They must take more space than the existing
// parcels, and more than one segment.
func (p *Partition) dueBySize(end wal.Sequence) bool {
	if end <= p.firstUncompacted() || p.oldestTimestampMs > p.policy.TooNewAfterMs {
		return false
	}
	share := float64(end-p.firstUncompacted()) / float64(p.uncompactedMessageCount())
	if p.lastCommitMs > p.policy.TooNewAfterMs {
		share = min(share,
			float64(p.policy.TooNewAfterMs-p.oldestTimestampMs)/float64(p.lastCommitMs-p.oldestTimestampMs))
	}
	return uint64(share*float64(p.uncompactedBytes())) > max(p.Stats().SurvivorBytes, p.policy.SegmentBytes)
}

// dueByIdleness reports whether the last pass left a segment partly compacted and the partition has since become idle.
// One more pass, up to the end of the partition, lets that last segment be deleted.
func (p *Partition) dueByIdleness(end wal.Sequence) bool {
	return p.endedMidSegment && end > p.log.Last && p.lastCommitMs <= p.policy.TooNewAfterMs &&
		p.Stats().SurvivorBytes <= 2*(p.uncompactedBytes()+p.policy.SegmentBytes)
}

// isCompactionDueBefore reports whether the uncompacted messages before the sequence end should be compacted now.
func (p *Partition) isCompactionDueBefore(end wal.Sequence) bool {
	return end > p.firstUncompacted() &&
		(p.dueBySize(end) || p.dueByIdleness(end) ||
			(p.dueByAge() && p.worthRereadingParcels(end)) || p.dueByFullDisk(end))
}

// worthRereadingParcels reports whether a pass up to the sequence end justifies reading all parcels that have no key
// filter. It does if the pass compacts enough bytes compared with the size of those parcels, or if enough time has
// passed since the last pass.
func (p *Partition) worthRereadingParcels(end wal.Sequence) bool {
	waited := (p.store.cfg.Now() - p.lastPassAt).Seconds()
	return p.parcelBytesWithoutFilter <=
		2*uint64(end-p.firstUncompacted())*p.avgMessageBytes+uint64(waited*rereadBytesPerSecond)
}

// dueByFullDisk reports whether the disk is full and a pass up to the sequence end may free space.
func (p *Partition) dueByFullDisk(end wal.Sequence) bool {
	space := p.store.currentSpaceBudget()
	return space.BytesForMessages < 0 &&
		p.uncompactedBytes()+p.compactedSegmentBytes > p.policy.SegmentBytes/fullDiskSegmentDivisor &&
		max(p.oldestTimestampMs, p.lastCommitMs) <= p.policy.TooNewAfterMs &&
		(end != p.diskFullScanEnd || space.maxWriteBytes() > 2*p.diskFullBudgetBytes)
}

func (p *Partition) dueByAge() bool {
	return p.uncompactedMessageCount() > 0 &&
		p.oldestTimestampMs <= min(p.policy.OverdueBeforeMs, p.policy.TooNewAfterMs)
}

func (p *Partition) hasExpiredTombstones(pc *parcel) bool {
	return pc.tombstonesSinceMs != 0 && pc.tombstonesSinceMs < p.policy.TombstoneCutoffMs
}

// isPassDue reports whether a pass should start. Expired tombstones count only once every group has finished the
// parcels, because a group that has read a key must also see its deletion.
func (p *Partition) isPassDue() bool {
	end := p.firstBlockedSequence()
	return p.isCompactionDueBefore(end) ||
		(end >= p.firstUncompacted() && slices.ContainsFunc(p.parcelsInUse(), p.hasExpiredTombstones))
}

// QueuePassIfDue queues a compaction pass if one may be due. Once the pass has copied its survivors, it calls ready,
// and the caller must then call BeginTrim. No other trim of the partition may be in progress.
func (p *Partition) QueuePassIfDue(policy Policy, ready func()) {
	p.policy, p.store.segmentBytes = policy, cmp.Or(int64(policy.SegmentBytes), defaultSegmentBytes)
	p.DropParcelsBeforeLogStart()
	if p.pass != nil {
		return
	}
	p.abandonPass()
	if p.checksToSkip > 0 {
		p.checksToSkip--
		return
	}
	if (p.uncompactedMessageCount() > 0 && p.sampledSeq != p.firstUncompacted()) || p.isPassDue() {
		p.pass = &pass{partition: p, store: p.store, onSurvivorsCopied: ready}
		p.store.enqueueTask(p.pass.begin)
	} else {
		p.lastErr = nil
	}
}

// StopCompacting stops the running pass and clears its errors. Call it instead of QueuePassIfDue once compaction has
// been turned off.
func (p *Partition) StopCompacting() {
	p.DropParcelsBeforeLogStart()
	if p.pass != nil {
		p.pass.stopRequested = true
	} else {
		p.abandonPass()
	}
	p.lastSeqWhenDue, p.lastErr = 0, nil
}

// BeginTrim returns the sequence to which the pass lets the partition be trimmed, or 0 if the pass was abandoned. If
// the result is not 0, the caller must propose that trim, call OnTrimCommitted if it commits, and finally call EndPass.
func (p *Partition) BeginTrim() wal.Sequence {
	if p.pass == nil || p.pass.stage != stageSurvivorsCopied || p.log.IsTopicDeleted() {
		return 0
	}
	p.pass.stage = stageTrimProposed
	return p.pass.end
}

// EndPass ends the pass and records err, which is nil after a success. If the pass's trim was not committed, its new
// parcels are dropped.
func (p *Partition) EndPass(err error) {
	p.abandonPass()
	p.recordPassOutcome(err)
}

func (p *Partition) recordPassOutcome(err error) {
	switch p.lastErr = err; {
	case errors.Is(err, ErrTooManyParcels):
		p.checksToSkip = checksAfterParcelLimit
	case err != nil:
		p.checksToSkip = checksAfterFailure
	}
}

// StallCause says why a partition is not being compacted.
type StallCause uint8

// The values of StallCause.
const (
	CauseSlowPasses       StallCause = iota + 1 // passes do not keep up
	CauseUnfinishedGroup                        // a consumer group has not finished its messages
	CauseOpenTransaction                        // a transaction is open
	CauseDelayedMessage                         // a delayed message is not due
	CauseFutureTimestamps                       // messages were stored while the clock was ahead
	CauseFailure                                // the last pass has failed, or a parcel is damaged or lost
)

// Stall describes a partition whose compaction is lagging or has failed.
type Stall struct {
	Cause   StallCause
	GroupID uint16 // set if Cause is CauseUnfinishedGroup
	Err     error  // set if Cause is CauseFailure
}

// DamageStall returns a Stall that describes the first parcel known to be damaged or lost, or the zero value if there
// is none. Unlike CheckStall, it also applies after compaction has been turned off.
func (p *Partition) DamageStall() Stall {
	for _, pc := range p.retainedParcels() {
		if pc.damaged {
			return Stall{Cause: CauseFailure, Err: fmt.Errorf(
				"compacted messages %d to %d of partition %d are damaged or "+
					"lost: restore the files, or purge or delete the topic",
				pc.first, pc.last, p.partition)}
		}
	}
	return Stall{}
}

// CheckStall returns why compaction is lagging or has failed, or the zero value if it keeps up. It also tracks how long
// a pass has been due, so it must be called at every check.
func (p *Partition) CheckStall() Stall {
	policy := &p.policy
	due := p.dueBySize(p.log.Last+1) || (policy.ReportOverdue && p.dueByAge())
	if !due || p.firstUncompacted() > p.lastSeqWhenDue {
		p.lastSeqWhenDue, p.dueSinceMs = 0, policy.NowMs
	}
	if due && p.lastSeqWhenDue == 0 {
		p.lastSeqWhenDue = p.log.Last
	}
	switch unfinished, group := p.groupProgress.OldestUnfinished(); {
	case p.lastErr != nil:
		return Stall{Cause: CauseFailure, Err: p.lastErr}
	case p.oldestTimestampMs > policy.nextCheckMs() && p.uncompactedBytes() > policy.SegmentBytes:
		return Stall{Cause: CauseFutureTimestamps}
	case !due || p.dueSinceMs+checksUntilLagging*uint64(policy.CheckInterval.Milliseconds()) > policy.TooNewAfterMs:
		return Stall{}
	case p.log.StableEnd() < p.lastSeqWhenDue:
		return Stall{Cause: CauseOpenTransaction}
	case p.blockedByDelay:
		return Stall{Cause: CauseDelayedMessage}
	case unfinished <= p.lastSeqWhenDue:
		return Stall{Cause: CauseUnfinishedGroup, GroupID: group}
	}
	return Stall{Cause: CauseSlowPasses}
}
