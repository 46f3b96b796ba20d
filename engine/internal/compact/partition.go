package compact

import (
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// Groups tells compaction how far the consumer groups of a partition have come.
type Groups interface {
	// Unfinished returns the oldest message that a group has not finished, and that group. It returns a sequence after
	// the partition's end and 0 if there is none.
	Unfinished() (seq wal.Sequence, group uint16)
}

// Partition is the compacted part of a partition. It implements logread.Survivors.
type Partition struct {
	owner
	store  *Store
	log    *logread.Partition
	groups Groups
	// parcels are in order. Those at or after log.First are not in use: their trim is not committed, and may never be.
	parcels       []*parcel
	removedBefore wal.Sequence

	// pass is queued or running, or waits for its trim.
	pass       *pass
	dropQueued bool // DropBeforeStart has queued a task
	backlog
	passes, discarded uint64
}

// parcelsInUse returns the parcels before the first sequence of the segments. Readers see only those.
func (p *Partition) parcelsInUse() []*parcel { return p.parcels[:p.searchParcels(p.log.First)] }

// retainedParcels returns the parcels in use that reach the log start.
func (p *Partition) retainedParcels() []*parcel { return p.parcelsInUse()[p.countBeforeStart():] }

// countBeforeStart counts the parcels in use that end before the log start.
func (p *Partition) countBeforeStart() int { return p.searchParcels(min(p.log.Start, p.log.First)) }

// searchParcels returns the index of the first parcel that reaches seq.
func (p *Partition) searchParcels(seq wal.Sequence) int {
	return sort.Search(len(p.parcels), func(i int) bool { return p.parcels[i].last >= seq })
}

// parcelFrom returns the first parcel in use that reaches seq, or nil.
func (p *Partition) parcelFrom(seq wal.Sequence) *parcel {
	if i := p.searchParcels(seq); i < len(p.parcelsInUse()) {
		return p.parcels[i]
	}
	return nil
}

// parcelSince returns the first parcel in use with a message that was stored at or after a time, or nil.
func (p *Partition) parcelSince(ms uint64) *parcel {
	list := p.retainedParcels()
	if i := sort.Search(len(list), func(i int) bool { return list[i].newestMs >= ms }); i < len(list) {
		return list[i]
	}
	return nil
}

// Next implements logread.Survivors.
func (p *Partition) Next(seq wal.Sequence) wal.Sequence {
	if pc := p.parcelFrom(seq); pc != nil {
		return max(seq, pc.first)
	}
	return p.log.First
}

// CorrectTimeLookup corrects the result of a lookup by time, which a trim may have overtaken.
func (p *Partition) CorrectTimeLookup(ms uint64, found wal.Sequence) wal.Sequence {
	switch pc := p.parcelSince(ms); {
	case pc == nil:
		return max(found, p.log.First, p.log.Start)
	case pc.first <= found && found <= pc.last:
		return max(found, p.log.Start)
	default:
		return max(pc.first, p.log.Start)
	}
}

// Removed returns the sequence before which retention or a purge has removed everything since this node began to lead.
func (p *Partition) Removed() wal.Sequence { return p.removedBefore }

// TrimCommitted reports a committed trim. Call it before the partition's first sequence moves.
func (p *Partition) TrimCommitted(first wal.Sequence) {
	switch ps := p.pass; {
	case first <= p.log.First:
	case ps != nil && ps.stage == stageProposed && ps.end == first:
		p.passes++
		dropped := uint64(first-ps.first) - ps.copiedMessages
		p.discarded += dropped - min(dropped, ps.gapSequences) // a plan may have ended the range before some gaps
		p.recordPass(ps.rangeBytes, first <= p.log.Last)
		p.unfilteredBytes, p.lastPassAt = 0, p.store.cfg.Now()
		for _, pc := range p.parcels {
			if pc.filter == nil {
				p.unfilteredBytes += uint64(pc.bytes)
			}
		}
	default:
		p.removedBefore, p.backlog = first, backlog{policy: p.policy}
	}
}

// Clear drops all parcels and abandons the pass. Store.Sweep must succeed before the partition is trimmed, because any
// trim brings the parcels before it into use. No pass may start in between.
func (p *Partition) Clear() {
	p.abandonPass()
	p.dropParcels(0, len(p.parcels))
	p.removedBefore = p.log.First
}

// Trimming reports whether the trim of a pass is being committed. Clear has to wait for that.
func (p *Partition) Trimming() bool { return p.pass != nil && p.pass.stage == stageProposed }

// abandonPass ends the pass, if there is one, and drops the parcels that no trim has brought into use. Only Clear may
// call it while a write is in flight.
func (p *Partition) abandonPass() {
	if ps := p.pass; ps != nil {
		ps.stage, p.pass = stageEnded, nil
		if ps.parcelInFlight != nil { // writes commit in order, so its row will be there to delete
			p.store.discardParcel(ps.parcelInFlight)
		}
	}
	p.dropParcels(len(p.parcelsInUse()), len(p.parcels))
}

// dropParcels takes the parcels from index i up to j out of use.
func (p *Partition) dropParcels(i, j int) {
	for _, pc := range p.parcels[i:j] {
		p.store.discardParcel(pc)
	}
	p.parcels = slices.Delete(p.parcels, i, j)
}

// replaceParcels updates the list after a committed write, which has deleted the rows of the consecutive parcels in old
// and added pc, which may be nil.
func (p *Partition) replaceParcels(old []*parcel, pc *parcel) {
	i := len(p.parcels)
	if len(old) > 0 {
		i = p.searchParcels(old[0].first)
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

// DropBeforeStart queues a task that drops the parcels before the log start, if there are any.
func (p *Partition) DropBeforeStart() {
	if p.dropQueued || p.countBeforeStart() == 0 {
		return
	}
	p.dropQueued = true
	p.store.enqueueTask(func() {
		p.dropQueued = false
		p.dropParcels(0, p.countBeforeStart())
		p.store.Sweep(func(error) { p.store.endTask() }) // Reclaim tries again after a failure
	})
}

// ExpiredBefore returns the sequence after the newest parcel that exceeds the limits of e, or 0. Without e.KeepDelayed
// it does not wait for groups.
func (p *Partition) ExpiredBefore(e *wal.Expiry) wal.Sequence {
	if n := p.countExpired(e.BeforeMs, e.Bytes, e.KeepDelayed); n > p.countBeforeStart() {
		return p.parcels[n-1].last + 1
	}
	return 0
}

// SurvivorsBefore counts the survivors from the log start up to seq. Within a parcel it estimates.
func (p *Partition) SurvivorsBefore(seq wal.Sequence) (n uint64) {
	for _, pc := range p.retainedParcels() {
		n += pc.countBetween(p.log.Start, seq)
	}
	return n
}

// countExpired counts the parcels that exceed the limits.
func (p *Partition) countExpired(beforeMs uint64, bytes int64, waitsForGroups bool) (n int) {
	needed := p.log.First
	if waitsForGroups {
		needed, _ = p.groups.Unfinished()
	}
	total := p.committedBytes + p.Stats().SurvivorBytes
	n = p.countBeforeStart()
	for _, pc := range p.retainedParcels() {
		total -= uint64(pc.bytes)
		if pc.last >= needed || (pc.newestMs >= beforeMs && (bytes == 0 || total < uint64(bytes))) {
			break
		}
		n++
	}
	return n
}

// Stats are the numbers of one partition, or their sum.
type Stats struct {
	// Survivors and SurvivorBytes measure the parcels. UncompactedBytes estimates the rest of the partition.
	Survivors, SurvivorBytes, UncompactedBytes uint64
	// Passes and Discarded, a number of messages, count since this node began to lead.
	Passes, Discarded uint64
}

// Add adds t to s.
func (s *Stats) Add(t Stats) {
	s.Survivors += t.Survivors
	s.SurvivorBytes += t.SurvivorBytes
	s.UncompactedBytes += t.UncompactedBytes
	s.Passes += t.Passes
	s.Discarded += t.Discarded
}

// Stats returns the partition's numbers.
func (p *Partition) Stats() Stats {
	s := Stats{UncompactedBytes: p.uncompactedBytes(), Passes: p.passes, Discarded: p.discarded}
	for _, pc := range p.retainedParcels() {
		s.Survivors += pc.countBetween(p.log.Start, p.log.First)
		s.SurvivorBytes += uint64(pc.bytes)
	}
	return s
}
