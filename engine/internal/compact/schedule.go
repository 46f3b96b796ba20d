package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// Numbers of checks.
const (
	// laggingAfter is after how many a partition that is still due counts as lagging.
	laggingAfter = 60
	// A pass that has failed is repeated after failureRest, or fullRest if there are too many parcels.
	failureRest = 3
	fullRest    = 60
)

const (
	// rereadRate bounds, in bytes per second, how much passes that are due only by age read of parcels without filters.
	rereadRate = 1 << 20
	// On a full disk, a segment divided by pressedShare is enough for a pass.
	pressedShare = 16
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

// backlog is what is known of the uncompacted part of a partition.
type backlog struct {
	policy Policy
	// committed counts the bytes that are known to be there, and newestMs is when the last of them arrived.
	committed, newestMs uint64
	// The sample was read at sequence sampled. It stands in for what was there before this node began to lead.
	sampled                wal.Sequence
	oldestMs, messageBytes uint64
	// partial: the last pass has left messages, and with them a segment that is partly compacted.
	partial bool
	// trimmedBytes estimates that part.
	trimmedBytes uint64
	// unfiltered is the size of the parcels that the last pass, at passedAt, has left without a filter.
	unfiltered uint64
	passedAt   time.Duration
	// No pass up to futileEnd was possible with futileSpare bytes.
	futileEnd   wal.Sequence
	futileSpare int64

	// dueLast is the last message when the partition was found due, at dueMs. It is 0 unless it has been due ever
	// since.
	dueLast wal.Sequence
	dueMs   uint64
	// delayed: the last pass ended at a message that is not due.
	delayed bool
	// err is why the last pass failed. rest counts the checks until the next one.
	err  error
	rest int
}

// Committed reports new records.
func (b *backlog) Committed(bytes int, wallMs uint64) {
	b.committed, b.newestMs = b.committed+uint64(bytes), wallMs
}

func (b *backlog) compacted(bytes uint64, partial bool) {
	b.committed, b.partial = b.committed-min(b.committed, bytes), partial
	b.trimmedBytes = bytes % max(b.policy.SegmentBytes, 1)
	if !partial {
		b.trimmedBytes = 0
	}
}

// start returns the first uncompacted sequence, and messages how many there are.
func (p *Partition) start() wal.Sequence { return max(p.log.First, 1) }
func (p *Partition) messages() uint64    { return uint64(max(p.log.Last+1, p.start()) - p.start()) }

func (p *Partition) uncompacted() uint64 {
	if p.messages() == 0 {
		return 0
	}
	return max(p.committed, p.messages()*p.messageBytes)
}

// limit returns the first message that a pass may not reach because of a group or a transaction.
func (p *Partition) limit() wal.Sequence {
	unfinished, _ := p.groups.Unfinished()
	return min(unfinished, p.log.Stable()+1)
}

// large reports whether enough of the messages before end are past the horizon to pay for reading all parcels.
func (p *Partition) large(end wal.Sequence) bool {
	if end <= p.start() || p.oldestMs > p.policy.HorizonMs {
		return false
	}
	share := float64(end-p.start()) / float64(p.messages())
	if p.newestMs > p.policy.HorizonMs {
		share = min(share, float64(p.policy.HorizonMs-p.oldestMs)/float64(p.newestMs-p.oldestMs))
	}
	return uint64(share*float64(p.uncompacted())) > max(p.Stats().SurvivorBytes, p.policy.SegmentBytes)
}

// settles reports whether the partition has gone quiet after a pass. One more, to its very end, frees its last segment.
func (p *Partition) settles(end wal.Sequence) bool {
	return p.partial && end > p.log.Last && p.newestMs <= p.policy.HorizonMs &&
		p.Stats().SurvivorBytes <= 2*(p.uncompacted()+p.policy.SegmentBytes)
}

// rangeDue reports whether the messages before end should be compacted.
func (p *Partition) rangeDue(end wal.Sequence) bool {
	return end > p.start() && (p.large(end) || p.settles(end) || p.overdue() && p.amortized(end) || p.pressed(end))
}

// amortized reports whether the messages before end, or the time since the last pass, pay for reading the parcels that
// have no filter.
func (p *Partition) amortized(end wal.Sequence) bool {
	waited := (p.store.cfg.Now() - p.passedAt).Seconds()
	return p.unfiltered <= 2*uint64(end-p.start())*p.messageBytes+uint64(waited*rereadRate)
}

// pressed reports whether the disk is full, and a pass up to end may help.
func (p *Partition) pressed(end wal.Sequence) bool {
	space := p.store.space()
	return space.Room < 0 && p.uncompacted()+p.trimmedBytes > p.policy.SegmentBytes/pressedShare &&
		max(p.oldestMs, p.newestMs) <= p.policy.HorizonMs && (end != p.futileEnd || space.most() > 2*p.futileSpare)
}

func (p *Partition) overdue() bool {
	return p.messages() > 0 && p.oldestMs <= min(p.policy.OverdueMs, p.policy.HorizonMs)
}

func (p *Partition) expires(pc *parcel) bool {
	return pc.tombstonesMs != 0 && pc.tombstonesMs < p.policy.TombstonesMs
}

// due reports whether a pass should start. A group that is still among the parcels has to find their tombstones.
func (p *Partition) due() bool {
	end := p.limit()
	return p.rangeDue(end) || end >= p.start() && slices.ContainsFunc(p.inUse(), p.expires)
}

// Check queues a pass if one may be due. If that has a range to trim, it calls ready, and the caller continues with
// BeginTrim. No other trim of the partition may be in progress.
func (p *Partition) Check(policy Policy, ready func()) {
	p.policy, p.store.segmentBytes = policy, cmp.Or(int64(policy.SegmentBytes), usualSegmentBytes)
	p.DropBeforeStart()
	if p.pass != nil {
		return
	}
	p.abandon()
	if p.rest > 0 {
		p.rest--
		return
	}
	if p.messages() > 0 && p.sampled != p.start() || p.due() {
		p.pass = &pass{part: p, store: p.store, ready: ready}
		p.store.run(p.pass.begin)
	} else {
		p.err = nil
	}
}

// Stop is Check for a topic whose compaction has been turned off.
func (p *Partition) Stop() {
	p.DropBeforeStart()
	if p.pass != nil {
		p.pass.stopped = true
	} else {
		p.abandon()
	}
	p.dueLast, p.err = 0, nil
}

// BeginTrim returns the sequence to which the pass lets the partition be trimmed, or 0 if the pass was abandoned.
// Unless it is 0, the caller proposes that trim, calls TrimCommitted if it commits, and then EndPass.
func (p *Partition) BeginTrim() wal.Sequence {
	if p.pass == nil || p.pass.stage != copied || p.log.Dropped() {
		return 0
	}
	p.pass.stage = proposed
	return p.pass.end
}

// EndPass ends the pass with an outcome, and drops the parcels that no trim has brought into use.
func (p *Partition) EndPass(err error) {
	p.abandon()
	p.ended(err)
}

func (p *Partition) ended(err error) {
	switch p.err = err; {
	case errors.Is(err, ErrFull):
		p.rest = fullRest
	case err != nil:
		p.rest = failureRest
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
	for _, pc := range p.retained() {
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
	due := p.large(p.log.Last+1) || policy.Strict && p.overdue()
	if !due || p.start() > p.dueLast {
		p.dueLast, p.dueMs = 0, policy.NowMs
	}
	if due && p.dueLast == 0 {
		p.dueLast = p.log.Last
	}
	switch unfinished, group := p.groups.Unfinished(); {
	case p.err != nil:
		return Stall{Cause: Failed, Err: p.err}
	case p.oldestMs > policy.nextCheckMs() && p.uncompacted() > policy.SegmentBytes:
		return Stall{Cause: Clock}
	case !due || p.dueMs+laggingAfter*uint64(policy.Interval.Milliseconds()) > policy.HorizonMs:
		return Stall{}
	case p.log.Stable() < p.dueLast:
		return Stall{Cause: Transaction}
	case p.delayed:
		return Stall{Cause: Delay}
	case unfinished <= p.dueLast:
		return Stall{Cause: Group, Group: group}
	}
	return Stall{Cause: Slow}
}
