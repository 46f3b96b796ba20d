package compact

import (
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// GroupProgress tells compaction how far the consumer groups have consumed a partition.
type GroupProgress interface {
	// OldestUnfinished returns the sequence of the oldest message that some group has not finished, and that group's
	// id. If all messages are finished, it returns a sequence after the partition's end, and the id 0. Temporary
	// groups do not count.
	OldestUnfinished() (seq wal.Sequence, group uint16)
}

// Partition holds the parcels and the compaction state of one partition. It implements logread.Survivors.
type Partition struct {
	partitionKey
	store         *Store
	log           *logread.Partition
	groupProgress GroupProgress
	// parcels are sorted by sequence. Readers do not use those at or after log.First, because the trim that would
	// replace their segments is not committed, and may never be.
	parcels       []*parcel
	removedBefore wal.Sequence

	// pass is the current compaction pass, or nil. It is queued, running, or waiting for its trim to commit.
	pass       *pass
	dropQueued bool // DropParcelsBeforeLogStart has queued a task
	backlog
	completedPassCount, discardedMessageCount uint64
}

// parcelsInUse returns the parcels before the first sequence of the segments. Readers see only those.
func (p *Partition) parcelsInUse() []*parcel { return p.parcels[:p.parcelIndexFrom(p.log.First)] }

// retainedParcels returns the parcels in use, except those that end before the log start.
func (p *Partition) retainedParcels() []*parcel {
	return p.parcelsInUse()[p.countParcelsBeforeStart():]
}

// countParcelsBeforeStart counts the parcels in use that end before the log start.
func (p *Partition) countParcelsBeforeStart() int {
	return p.parcelIndexFrom(min(p.log.RemovedBefore, p.log.First))
}

// parcelIndexFrom returns the index of the first parcel that ends at or after seq.
func (p *Partition) parcelIndexFrom(seq wal.Sequence) int {
	return sort.Search(len(p.parcels), func(i int) bool { return p.parcels[i].last >= seq })
}

// firstParcelFromSeq returns the first parcel in use that ends at or after seq, or nil.
func (p *Partition) firstParcelFromSeq(seq wal.Sequence) *parcel {
	if i := p.parcelIndexFrom(seq); i < len(p.parcelsInUse()) {
		return p.parcels[i]
	}
	return nil
}

// firstParcelSinceTime returns the first parcel in use with a message that was stored at or after the Unix time ms, or
// nil.
func (p *Partition) firstParcelSinceTime(ms uint64) *parcel {
	list := p.retainedParcels()
	if i := sort.Search(len(list), func(i int) bool { return list[i].newestTimestampMs >= ms }); i < len(list) {
		return list[i]
	}
	return nil
}

// NextSurvivorSeq returns the lowest sequence from seq on that may have survived compaction. If no parcel reaches seq,
// it returns the first sequence of the segments. It implements logread.Survivors.
func (p *Partition) NextSurvivorSeq(seq wal.Sequence) wal.Sequence {
	if pc := p.firstParcelFromSeq(seq); pc != nil {
		return max(seq, pc.first)
	}
	return p.log.First
}

// ReportedFirstSeq returns the partition's first sequence for statistics, which must never decrease. A purge during a
// pass can move the log start between two parcels that the pass then merges, after which the gap between them is no
// longer known. So while a pass may rewrite parcels, only the log start advances the result.
func (p *Partition) ReportedFirstSeq() wal.Sequence {
	first := p.log.OldestReadable()
	if ps := p.pass; ps != nil && len(ps.rewriteCandidates) > 0 {
		return min(first, max(ps.oldestSeqAtScan, p.log.RemovedBefore))
	}
	return first
}

// CorrectTimeLookup returns the sequence at which to start reading for the Unix time ms. The parameter found is the
// result of an earlier lookup of that time. That result may be out of date, because a trim can commit during the
// lookup.
func (p *Partition) CorrectTimeLookup(ms uint64, found wal.Sequence) wal.Sequence {
	switch pc := p.firstParcelSinceTime(ms); {
	case pc == nil:
		return max(found, p.log.First, p.log.RemovedBefore)
	case pc.first <= found && found <= pc.last:
		return max(found, p.log.RemovedBefore)
	default:
		return max(pc.first, p.log.RemovedBefore)
	}
}

// RemovedBefore returns the sequence before which retention or a purge has removed all messages. It reflects only the
// removals since this node began to lead.
func (p *Partition) RemovedBefore() wal.Sequence { return p.removedBefore }

// OnTrimCommitted tells the partition that a trim has been committed, after which its segments begin at the sequence
// first. Call it before the first sequence of the logread.Partition is raised.
func (p *Partition) OnTrimCommitted(first wal.Sequence) {
	switch ps := p.pass; {
	case first <= p.log.First:
	case ps != nil && ps.stage == stageTrimProposed && ps.end == first:
		p.completedPassCount++
		dropped := uint64(first-ps.first) - ps.copiedMessageCount
		// Sequences that never had a message do not count as discarded. Their number can exceed dropped if a spacePlan
		// shortened the pass after its scan.
		p.discardedMessageCount += dropped - min(dropped, ps.emptySequenceCount)
		p.recordCompletedPass(ps.rangeBytes, first <= p.log.Last)
		p.parcelBytesWithoutFilter, p.lastPassAt = 0, p.store.cfg.Now()
		for _, pc := range p.parcels {
			if pc.filter == nil {
				p.parcelBytesWithoutFilter += uint64(pc.storedBytes)
			}
		}
	default:
		p.removedBefore, p.backlog = first, backlog{policy: p.policy}
	}
}

// DropAllParcels drops all parcels and abandons the pass. The caller must then wait for Store.DeleteDroppedRows to
// succeed before it trims the partition. Otherwise the trim would make readers use the dropped parcels whose rows still
// exist. No pass may start between DropAllParcels and that trim.
func (p *Partition) DropAllParcels() {
	p.abandonPass()
	p.dropParcels(0, len(p.parcels))
	p.removedBefore = p.log.First
}

// IsCommittingTrim reports whether the trim of a pass is being committed. DropAllParcels must not be called while it is
// true.
func (p *Partition) IsCommittingTrim() bool {
	return p.pass != nil && p.pass.stage == stageTrimProposed
}

// abandonPass ends the pass, if there is one. It drops the parcels that readers do not use because their trim was never
// committed. Only DropAllParcels may call it while a write is in flight.
func (p *Partition) abandonPass() {
	if ps := p.pass; ps != nil {
		ps.stage, p.pass = stageEnded, nil
		if ps.parcelInFlight != nil {
			// Writes commit in order, so the parcel's row will exist by the time its deletion commits.
			p.store.retireAndQueueDeletion(ps.parcelInFlight)
		}
	}
	p.dropParcels(len(p.parcelsInUse()), len(p.parcels))
}

// dropParcels takes the parcels from index i up to j out of use.
func (p *Partition) dropParcels(i, j int) {
	for _, pc := range p.parcels[i:j] {
		p.store.retireAndQueueDeletion(pc)
	}
	p.parcels = slices.Delete(p.parcels, i, j)
}

// replaceParcels updates p.parcels after a committed write. It replaces old, a list of consecutive parcels, with pc. If
// pc is nil, it only removes them. If old is empty, it appends pc.
func (p *Partition) replaceParcels(old []*parcel, pc *parcel) {
	i := len(p.parcels)
	if len(old) > 0 {
		i = p.parcelIndexFrom(old[0].first)
	}
	for _, gone := range old {
		p.store.retireParcel(gone)
	}
	if pc == nil {
		p.parcels = slices.Delete(p.parcels, i, i+len(old))
	} else {
		p.parcels = slices.Replace(p.parcels, i, i+len(old), pc)
	}
}

// DropParcelsBeforeLogStart queues a task that drops the parcels before the log start, if there are any.
func (p *Partition) DropParcelsBeforeLogStart() {
	if p.dropQueued || p.countParcelsBeforeStart() == 0 {
		return
	}
	p.dropQueued = true
	p.store.enqueueTask(func() {
		p.dropQueued = false
		p.dropParcels(0, p.countParcelsBeforeStart())
		// If deleting the rows fails, the next call of ReclaimParcelLog retries it.
		p.store.DeleteDroppedRows(func(error) { p.store.endTask() })
	})
}

// ExpiredBefore returns the sequence after the newest parcel that exceeds the age or size limit of e, or 0 if none
// does. If e.KeepDelayed is set, a parcel expires only after every consumer group has finished it.
func (p *Partition) ExpiredBefore(e *wal.Expiry) wal.Sequence {
	if n := p.countExpiredParcels(e.BeforeMs, e.Bytes, e.KeepDelayed); n > p.countParcelsBeforeStart() {
		return p.parcels[n-1].last + 1
	}
	return 0
}

// CountSurvivorsBefore counts the survivors from the log start up to seq. The count is an estimate if either bound lies
// inside a parcel.
func (p *Partition) CountSurvivorsBefore(seq wal.Sequence) (n uint64) {
	for _, pc := range p.retainedParcels() {
		n += pc.estimateMessagesBetween(p.log.RemovedBefore, seq)
	}
	return n
}

// countExpiredParcels returns how many of the oldest parcels can be removed. A parcel can be removed if it ends before
// the log start, if it is older than beforeMs, or if the partition is still at or above its size limit without it. The
// parameter bytes is that limit, or 0 for none. If waitsForGroups is set, the age and size limits remove only parcels
// that every group has finished.
func (p *Partition) countExpiredParcels(beforeMs uint64, bytes int64, waitsForGroups bool) (n int) {
	needed := p.log.First
	if waitsForGroups {
		needed, _ = p.groupProgress.OldestUnfinished()
	}
	total := p.uncompactedCommitBytes + p.Stats().SurvivorBytes
	n = p.countParcelsBeforeStart()
	for _, pc := range p.retainedParcels() {
		total -= uint64(pc.storedBytes)
		if pc.last >= needed || (pc.newestTimestampMs >= beforeMs && (bytes == 0 || total < uint64(bytes))) {
			break
		}
		n++
	}
	return n
}

// Stats are the compaction statistics of one partition, or the sum over several.
type Stats struct {
	// SurvivorCount and SurvivorBytes are the number of messages and bytes in parcels. UncompactedBytes estimates the
	// size of the messages that are still in segments.
	SurvivorCount, SurvivorBytes, UncompactedBytes uint64
	// PassCount counts the completed passes, and DiscardedMessageCount the messages that compaction has removed. Both
	// count from when this node became leader.
	PassCount, DiscardedMessageCount uint64
}

// Add adds t to s.
func (s *Stats) Add(t Stats) {
	s.SurvivorCount += t.SurvivorCount
	s.SurvivorBytes += t.SurvivorBytes
	s.UncompactedBytes += t.UncompactedBytes
	s.PassCount += t.PassCount
	s.DiscardedMessageCount += t.DiscardedMessageCount
}

// Stats returns the partition's compaction statistics.
func (p *Partition) Stats() Stats {
	s := Stats{
		UncompactedBytes: p.uncompactedBytes(),
		PassCount:        p.completedPassCount, DiscardedMessageCount: p.discardedMessageCount,
	}
	for _, pc := range p.retainedParcels() {
		s.SurvivorCount += pc.estimateMessagesBetween(p.log.RemovedBefore, p.log.First)
		s.SurvivorBytes += uint64(pc.storedBytes)
	}
	return s
}
