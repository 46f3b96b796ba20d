package compact

import (
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// Groups is what the consumer groups of a partition mean to its compaction.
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
	parcels []*parcel
	removed wal.Sequence

	// pass is queued or running, or waits for its trim.
	pass     *pass
	expiring bool // DropBeforeStart has queued a task
	backlog
	passes, discarded uint64
}

// inUse returns the parcels before the partition's start.
func (p *Partition) inUse() []*parcel { return p.parcels[:p.search(p.log.First)] }

// retained returns the parcels in use that reach the log start.
func (p *Partition) retained() []*parcel { return p.inUse()[p.purged():] }

// purged counts the parcels in use that end before the log start.
func (p *Partition) purged() int { return p.search(min(p.log.Start, p.log.First)) }

// search returns the index of the first parcel that reaches seq.
func (p *Partition) search(seq wal.Sequence) int {
	return sort.Search(len(p.parcels), func(i int) bool { return p.parcels[i].last >= seq })
}

// from returns the first parcel in use that reaches seq, or nil.
func (p *Partition) from(seq wal.Sequence) *parcel {
	if i := p.search(seq); i < len(p.inUse()) {
		return p.parcels[i]
	}
	return nil
}

// since returns the first parcel in use with a message that was stored at or after a time, or nil.
func (p *Partition) since(ms uint64) *parcel {
	list := p.retained()
	if i := sort.Search(len(list), func(i int) bool { return list[i].newestMs >= ms }); i < len(list) {
		return list[i]
	}
	return nil
}

// Next implements logread.Survivors.
func (p *Partition) Next(seq wal.Sequence) wal.Sequence {
	if pc := p.from(seq); pc != nil {
		return max(seq, pc.first)
	}
	return p.log.First
}

// CorrectTimeLookup corrects the result of a lookup by time, which a trim may have overtaken.
func (p *Partition) CorrectTimeLookup(ms uint64, found wal.Sequence) wal.Sequence {
	switch pc := p.since(ms); {
	case pc == nil:
		return max(found, p.log.First, p.log.Start)
	case pc.first <= found && found <= pc.last:
		return max(found, p.log.Start)
	default:
		return max(pc.first, p.log.Start)
	}
}

// Removed returns the sequence before which retention or a purge has removed everything since this node began to lead.
func (p *Partition) Removed() wal.Sequence { return p.removed }

// TrimCommitted reports a committed trim. Call it before the partition's first sequence moves.
func (p *Partition) TrimCommitted(first wal.Sequence) {
	switch ps := p.pass; {
	case first <= p.log.First:
	case ps != nil && ps.stage == proposed && ps.end == first:
		p.passes++
		dropped := uint64(first-ps.first) - ps.copied
		p.discarded += dropped - min(dropped, ps.gapSequences) // a plan may have ended the range before some gaps
		p.compacted(ps.bytes, first <= p.log.Last)
		p.unfiltered, p.passedAt = 0, p.store.cfg.Now()
		for _, pc := range p.parcels {
			if pc.filter == nil {
				p.unfiltered += uint64(pc.bytes)
			}
		}
	default:
		p.removed, p.backlog = first, backlog{policy: p.policy}
	}
}

// Clear drops all parcels and abandons the pass. Store.Sweep must succeed before the partition is trimmed, because any
// trim brings the parcels before it into use. No pass may start in between.
func (p *Partition) Clear() {
	p.abandon()
	p.drop(0, len(p.parcels))
	p.removed = p.log.First
}

// Trimming reports whether the trim of a pass is being committed. Clear has to wait for that.
func (p *Partition) Trimming() bool { return p.pass != nil && p.pass.stage == proposed }

// abandon ends the pass, if there is one, and drops what it or an earlier one has left. Only Clear may call it while a
// write is in flight.
func (p *Partition) abandon() {
	if ps := p.pass; ps != nil {
		ps.stage, p.pass = abandoned, nil
		if ps.writing != nil { // writes commit in order, so its row will be there to delete
			p.store.discard(ps.writing)
		}
	}
	p.drop(len(p.inUse()), len(p.parcels))
}

// drop takes the parcels from index i up to j out of use.
func (p *Partition) drop(i, j int) {
	for _, pc := range p.parcels[i:j] {
		p.store.discard(pc)
	}
	p.parcels = slices.Delete(p.parcels, i, j)
}

// replace follows a committed write, which has deleted the rows of consecutive parcels and added pc, which may be nil.
func (p *Partition) replace(old []*parcel, pc *parcel) {
	i := len(p.parcels)
	if len(old) > 0 {
		i = p.search(old[0].first)
	}
	for _, gone := range old {
		p.store.retire(gone)
	}
	if pc == nil {
		p.parcels = slices.Delete(p.parcels, i, i+len(old))
	} else {
		p.parcels = slices.Replace(p.parcels, i, i+len(old), pc)
	}
}

// DropBeforeStart queues a task that drops the parcels before the log start, if there are any.
func (p *Partition) DropBeforeStart() {
	if p.expiring || p.purged() == 0 {
		return
	}
	p.expiring = true
	p.store.run(func() {
		p.expiring = false
		p.drop(0, p.purged())
		p.store.Sweep(func(error) { p.store.endTask() }) // Reclaim tries again after a failure
	})
}

// ExpiredBefore returns the sequence after the newest parcel that exceeds the limits of e, or 0. Without e.KeepDelayed
// it does not wait for groups.
func (p *Partition) ExpiredBefore(e *wal.Expiry) wal.Sequence {
	if n := p.expired(e.BeforeMs, e.Bytes, e.KeepDelayed); n > p.purged() {
		return p.parcels[n-1].last + 1
	}
	return 0
}

// SurvivorsBefore counts the survivors from the log start up to seq. Within a parcel it estimates.
func (p *Partition) SurvivorsBefore(seq wal.Sequence) (n uint64) {
	for _, pc := range p.retained() {
		n += pc.between(p.log.Start, seq)
	}
	return n
}

// expired counts the parcels that exceed the limits.
func (p *Partition) expired(beforeMs uint64, bytes int64, waits bool) (n int) {
	needed := p.log.First
	if waits {
		needed, _ = p.groups.Unfinished()
	}
	total := p.committed + p.Stats().SurvivorBytes
	n = p.purged()
	for _, pc := range p.retained() {
		total -= uint64(pc.bytes)
		if pc.last >= needed || pc.newestMs >= beforeMs && (bytes == 0 || total < uint64(bytes)) {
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
	s := Stats{UncompactedBytes: p.uncompacted(), Passes: p.passes, Discarded: p.discarded}
	for _, pc := range p.retained() {
		s.Survivors += pc.between(p.log.Start, p.log.First)
		s.SurvivorBytes += uint64(pc.bytes)
	}
	return s
}
