package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// These delays are measured in checks; see Policy.Interval.
const (
	// A partition counts as lagging when a pass has been due for this many checks.
	checksUntilLagging = 60
	// A failed pass is retried after checksAfterFailure checks, or after checksAfterFull if the journal had too many
	// parcels.
	checksAfterFailure = 3
	checksAfterFull    = 60
)

const (
	// rereadRate bounds, in bytes per second, the reading of parcels without filters by passes that are due only by
	// age.
	rereadRate = 1 << 20
	// On a full disk, a segment divided by fullDiskDivisor is enough for a pass.
	fullDiskDivisor = 16
)

// Policy is a topic's settings at the time of a check. Times are in Unix milliseconds.
type Policy struct {
	NowMs uint64
	// Messages that were stored after HorizonMs stay as they are. One stored before OverdueMs makes a pass due.
	HorizonMs, OverdueMs uint64
	// Strict says that OverdueMs is the topic's own setting, so that missing it is reported.
	Strict bool
	// Tombstones that have been alone since before TombstonesMs are dropped.
	TombstonesMs uint64
	// SegmentBytes is the least that makes a pass due by size.
	SegmentBytes uint64
	// Interval is the time between two checks.
	Interval time.Duration
	// Sparse says that the feature level allows sparse batches.
	Sparse bool
}

// nextCheckMs is a time that has not come yet, unless a check is late.
func (p *Policy) nextCheckMs() uint64 { return p.NowMs + uint64(p.Interval.Milliseconds()) }

// backlog tracks the size and age of a partition's uncompacted messages, which decide when a pass is due.
type backlog struct {
	policy Policy
	// committedBytes counts the bytes that are known to be there, and newestMs is when the last of them arrived.
	committedBytes, newestMs uint64
	// sampledAt is the sequence at which oldestMs and messageBytes, the average size, were sampled. They estimate the
	// backlog from before this node became leader.
	sampledAt              wal.Sequence
	oldestMs, messageBytes uint64
	// endedMidSegment is set if the last pass has left messages, and with them a segment that is partly compacted.
	endedMidSegment bool
	// compactedSegmentBytes estimates the compacted part of that segment.
	compactedSegmentBytes uint64
	// unfilteredBytes is the size of the parcels that the last pass, at lastPassAt, has left without a filter.
	unfilteredBytes uint64
	lastPassAt      time.Duration
	// The last pass that failed for lack of space had scanned up to noSpaceEnd, and could write noSpaceBudget bytes.
	noSpaceEnd    wal.Sequence
	noSpaceBudget int64

	// dueLast is the last message when the partition was found due, at dueMs. It is 0 unless it has been due ever
	// since.
	dueLast wal.Sequence
	dueMs   uint64
	// blockedByDelay is set if the last pass ended at a delayed message that is not due.
	blockedByDelay bool
	// err is why the last pass failed. checksToSkip counts the checks until the next one.
	err          error
	checksToSkip int
}

// Committed adds newly committed records to the backlog.
func (b *backlog) Committed(bytes int, wallMs uint64) {
	b.committedBytes, b.newestMs = b.committedBytes+uint64(bytes), wallMs
}

func (b *backlog) recordPass(bytes uint64, partial bool) {
	b.committedBytes, b.endedMidSegment = b.committedBytes-min(b.committedBytes, bytes), partial
	b.compactedSegmentBytes = bytes % max(b.policy.SegmentBytes, 1)
	if !partial {
		b.compactedSegmentBytes = 0
	}
}

// firstUncompacted returns the first sequence that is still in the segments.
func (p *Partition) firstUncompacted() wal.Sequence { return max(p.log.First, 1) }
func (p *Partition) uncompactedMessages() uint64 {
	return uint64(max(p.log.Last+1, p.firstUncompacted()) - p.firstUncompacted())
}

func (p *Partition) uncompactedBytes() uint64 {
	if p.uncompactedMessages() == 0 {
		return 0
	}
	return max(p.committedBytes, p.uncompactedMessages()*p.messageBytes)
}

// passLimit returns the first message that a pass may not reach because of a group or a transaction.
func (p *Partition) passLimit() wal.Sequence {
	unfinished, _ := p.groups.Unfinished()
	return min(unfinished, p.log.Stable()+1)
}

// dueBySize reports whether enough of the messages before end are old enough to compact, to justify reading all
// parcels.
func (p *Partition) dueBySize(end wal.Sequence) bool {
	if end <= p.firstUncompacted() || p.oldestMs > p.policy.HorizonMs {
		return false
	}
	share := float64(end-p.firstUncompacted()) / float64(p.uncompactedMessages())
	if p.newestMs > p.policy.HorizonMs {
		share = min(share, float64(p.policy.HorizonMs-p.oldestMs)/float64(p.newestMs-p.oldestMs))
	}
	return uint64(share*float64(p.uncompactedBytes())) > max(p.Stats().SurvivorBytes, p.policy.SegmentBytes)
}

// dueWhenIdle reports whether the partition has gone quiet after a pass. One more, to its very end, frees its last
// segment.
func (p *Partition) dueWhenIdle(end wal.Sequence) bool {
	return p.endedMidSegment && end > p.log.Last && p.newestMs <= p.policy.HorizonMs &&
		p.Stats().SurvivorBytes <= 2*(p.uncompactedBytes()+p.policy.SegmentBytes)
}

// rangeDue reports whether the messages before end should be compacted.
func (p *Partition) rangeDue(end wal.Sequence) bool {
	return end > p.firstUncompacted() &&
		(p.dueBySize(end) || p.dueWhenIdle(end) || (p.dueByAge() && p.worthRereading(end)) || p.dueByFullDisk(end))
}

// worthRereading reports whether the messages before end, or the time since the last pass, justify reading the parcels
// that have no filter.
func (p *Partition) worthRereading(end wal.Sequence) bool {
	waited := (p.store.cfg.Now() - p.lastPassAt).Seconds()
	return p.unfilteredBytes <= 2*uint64(end-p.firstUncompacted())*p.messageBytes+uint64(waited*rereadRate)
}

// dueByFullDisk reports whether the disk is full, and a pass up to end may help.
func (p *Partition) dueByFullDisk(end wal.Sequence) bool {
	space := p.store.currentBudget()
	return space.Room < 0 && p.uncompactedBytes()+p.compactedSegmentBytes > p.policy.SegmentBytes/fullDiskDivisor &&
		max(p.oldestMs, p.newestMs) <= p.policy.HorizonMs &&
		(end != p.noSpaceEnd || space.maxWrite() > 2*p.noSpaceBudget)
}

func (p *Partition) dueByAge() bool {
	return p.uncompactedMessages() > 0 && p.oldestMs <= min(p.policy.OverdueMs, p.policy.HorizonMs)
}

func (p *Partition) hasExpiredTombstones(pc *parcel) bool {
	return pc.tombstonesSinceMs != 0 && pc.tombstonesSinceMs < p.policy.TombstonesMs
}

// passDue reports whether a pass should start. Expired tombstones count only once every group has finished the parcels,
// because a group that has read a key must also see its deletion.
func (p *Partition) passDue() bool {
	end := p.passLimit()
	return p.rangeDue(end) ||
		(end >= p.firstUncompacted() && slices.ContainsFunc(p.parcelsInUse(), p.hasExpiredTombstones))
}

// Check queues a pass if one may be due. If that has a range to trim, it calls ready, and the caller continues with
// BeginTrim. No other trim of the partition may be in progress.
func (p *Partition) Check(policy Policy, ready func()) {
	p.policy, p.store.segmentBytes = policy, cmp.Or(int64(policy.SegmentBytes), defaultSegmentBytes)
	p.DropBeforeStart()
	if p.pass != nil {
		return
	}
	p.abandonPass()
	if p.checksToSkip > 0 {
		p.checksToSkip--
		return
	}
	if (p.uncompactedMessages() > 0 && p.sampledAt != p.firstUncompacted()) || p.passDue() {
		p.pass = &pass{part: p, store: p.store, onCopied: ready}
		p.store.enqueueTask(p.pass.begin)
	} else {
		p.err = nil
	}
}

// Stop stops the running pass and clears its errors. Call it instead of Check once compaction has been turned off.
func (p *Partition) Stop() {
	p.DropBeforeStart()
	if p.pass != nil {
		p.pass.stopRequested = true
	} else {
		p.abandonPass()
	}
	p.dueLast, p.err = 0, nil
}

// BeginTrim returns the sequence to which the pass lets the partition be trimmed, or 0 if the pass was abandoned.
// Unless it is 0, the caller proposes that trim, calls TrimCommitted if it commits, and then EndPass.
func (p *Partition) BeginTrim() wal.Sequence {
	if p.pass == nil || p.pass.stage != stageCopied || p.log.Dropped() {
		return 0
	}
	p.pass.stage = stageProposed
	return p.pass.end
}

// EndPass ends the pass with an outcome, and drops the parcels that no trim has brought into use.
func (p *Partition) EndPass(err error) {
	p.abandonPass()
	p.recordOutcome(err)
}

func (p *Partition) recordOutcome(err error) {
	switch p.err = err; {
	case errors.Is(err, ErrFull):
		p.checksToSkip = checksAfterFull
	case err != nil:
		p.checksToSkip = checksAfterFailure
	}
}

// Cause says why a partition is not being compacted.
type Cause uint8

// The causes.
const (
	Slow        Cause = iota + 1 // passes do not keep up
	Group                        // a consumer group has not finished its messages
	Transaction                  // a transaction is open
	Delay                        // a delayed message is not due
	Clock                        // messages were stored while the clock was ahead
	Failed                       // the last pass has failed
)

// Stall describes a partition whose compaction is lagging or has failed.
type Stall struct {
	Cause Cause
	Group uint16 // with the cause Group
	Err   error  // with the cause Failed
}

// Damage returns the zero value unless a parcel was found to be damaged or lost. That also matters after Stop.
func (p *Partition) Damage() Stall {
	for _, pc := range p.retainedParcels() {
		if pc.damaged {
			return Stall{Cause: Failed, Err: fmt.Errorf("compacted messages %d to %d of partition %d are damaged or "+
				"lost: restore the files, or purge or delete the topic", pc.first, pc.last, p.partition)}
		}
	}
	return Stall{}
}

// Stall returns the zero value if compaction keeps up. It has to be called at every check.
func (p *Partition) Stall() Stall {
	policy := &p.policy
	due := p.dueBySize(p.log.Last+1) || (policy.Strict && p.dueByAge())
	if !due || p.firstUncompacted() > p.dueLast {
		p.dueLast, p.dueMs = 0, policy.NowMs
	}
	if due && p.dueLast == 0 {
		p.dueLast = p.log.Last
	}
	switch unfinished, group := p.groups.Unfinished(); {
	case p.err != nil:
		return Stall{Cause: Failed, Err: p.err}
	case p.oldestMs > policy.nextCheckMs() && p.uncompactedBytes() > policy.SegmentBytes:
		return Stall{Cause: Clock}
	case !due || p.dueMs+checksUntilLagging*uint64(policy.Interval.Milliseconds()) > policy.HorizonMs:
		return Stall{}
	case p.log.Stable() < p.dueLast:
		return Stall{Cause: Transaction}
	case p.blockedByDelay:
		return Stall{Cause: Delay}
	case unfinished <= p.dueLast:
		return Stall{Cause: Group, Group: group}
	}
	return Stall{Cause: Slow}
}
