package compact

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// turnProbes is how many fingerprints a pass compares before other events have their turn.
const turnProbes = 32 << 10

// candidate is a parcel that was in use when the pass began.
type candidate struct {
	*parcel
	// affected is set if the range may supersede some of its messages.
	affected bool
	// position is that of its first message in the spill.
	position uint32
}

// rangeScan is step 1 of a pass. It finds the end of the range, its survivors and the parcels that they affect.
type rangeScan struct {
	ps *pass
	// limit is the furthest end that groups and transactions allow.
	limit wal.Sequence
	// weight bounds what copying the range writes. A range that spills ends at spillWeight, so that the pass fits into
	// freeSpace, the disk space that it may use without a plan.
	weight, spillWeight, freeSpace int64
	// segmentEnds has the sequences at which the range's size reaches another multiple of a segment.
	segmentEnds []wal.Sequence
	// tableFull is set if the scan has paused because the key table is full.
	tableFull bool
	// bypassTable is set if no filter is left to compare. Keys then go straight to the spill, which saves a cache miss
	// each.
	bypassTable bool
}

func startScan(ps *pass, limit wal.Sequence) {
	s := ps.store
	sc := &rangeScan{ps: ps, limit: limit, freeSpace: s.currentBudget().Room / 2}
	sequences := int(sc.furthestEnd(ps.first) - ps.first)
	ps.survivors = newSurvivors(ps.first, min(sequences, s.limits.keys+min(s.limits.keys, batch.MaxCount)))
	sc.spillWeight = max(sc.freeSpace, 0)
	for _, pc := range ps.part.parcelsInUse() {
		ps.candidates = append(ps.candidates, candidate{parcel: pc})
		sc.spillWeight -= int64(pc.weight)
		if pc.damaged {
			sc.spillWeight = 0 // every attempt would leave scratch records, which cannot be trimmed now
		}
	}
	sc.spillWeight = min(sc.spillWeight, int64(s.freeRows())*int64(s.limits.parcelBytes)/2)
	sc.fillKeyTable()
}

// furthestEnd returns the end of the longest range whose first message is at first.
func (sc *rangeScan) furthestEnd(first wal.Sequence) wal.Sequence {
	return min(sc.limit, first+maxRange)
}

// fillKeyTable fills the key table.
func (sc *rangeScan) fillKeyTable() {
	sc.ps.end, sc.tableFull = sc.furthestEnd(sc.ps.survivors.first), false
	sc.ps.walkRange(sc.visitRecord, func() { sc.markAffected(0) })
}

func (sc *rangeScan) visitRecord(rec *wal.Record, aborted bool) error {
	ps, p := sc.ps, sc.ps.part
	if rec.DelayMs > 0 && rec.TimestampMs+uint64(rec.DelayMs) > p.policy.NowMs && !aborted {
		p.blockedByDelay = true
	}
	if p.blockedByDelay || rec.Last() >= ps.end || rec.TimestampMs > p.policy.HorizonMs || !sc.canTakeRecord() {
		ps.end = ps.next
		return nil
	}
	if rec.IsGap() {
		sc.skipGap(rec)
	}
	ps.next, ps.rangeBytes = rec.Last()+1, ps.rangeBytes+uint64(wal.RecordSize(len(rec.Key), len(rec.Value)))
	for int64(len(sc.segmentEnds)+1)*ps.store.segmentBytes <= int64(ps.rangeBytes) {
		sc.segmentEnds = append(sc.segmentEnds, ps.next)
	}
	// A copy that was redriven for one group, which has finished it, must not replace what the others read.
	if aborted || len(logread.OnlyGroup(rec)) > 0 {
		return nil
	}
	if err := ps.packer.openRecord(rec); err != nil {
		return err
	}
	sc.weight += int64(unpackedSize(rec))
	if rec.IsSparse() { // all its sequences in the range are holes, until their messages turn up
		ps.gapSequences += uint64(rec.Last() + 1 - max(rec.Sequence, ps.first))
	}
	return ps.packer.forEachMessage(rec, func(m *message) {
		if rec.IsSparse() && m.seq >= ps.first {
			ps.gapSequences--
		}
		if sc.bypassTable {
			ps.spill.addFromRange(m)
		} else if m.seq >= ps.first {
			ps.survivors.add(m.seq, m.Key)
		}
	})
}

// skipGap accounts for a gap record. Those before the range's first message need no positions, so they do not count
// against maxRange: one pass drops a gap of any length.
func (sc *rangeScan) skipGap(rec *wal.Record) {
	ps, next := sc.ps, rec.Last()+1
	ps.gapSequences += uint64(next - ps.next)
	if ps.next == ps.survivors.first {
		ps.survivors.first, ps.end = next, sc.furthestEnd(next)
	}
}

// canTakeRecord reports whether memory and disk space allow the walk another record.
func (sc *rangeScan) canTakeRecord() bool {
	ps, found := sc.ps, sc.ps.survivors
	switch {
	case ps.spill != nil && sc.weight >= sc.spillWeight:
		return false
	case len(found.newest.entries) < ps.store.limits.keys || found.closedAt != 0:
		return true
	case sc.weight > sc.freeSpace: // every message that a later one replaces is one less to copy
		found.closedAt = ps.next
		return true
	}
	sc.tableFull = sc.weight < sc.spillWeight
	return false
}

// markAffected compares the key table with the filters of the parcels from index i on.
func (sc *rangeScan) markAffected(i int) {
	ps, keys := sc.ps, &sc.ps.survivors.newest
	for work := 0; i < len(ps.candidates) && len(keys.entries) > 0; i++ {
		if work >= turnProbes {
			ps.continueLater(func() { sc.markAffected(i) })
			return
		}
		if c := &ps.candidates[i]; c.filter == nil {
			c.affected = true
		} else if !c.affected {
			var probes int
			c.affected, probes = c.filter.overlaps(keys)
			work += probes
		}
	}
	if sc.tableFull && ps.spill == nil {
		ps.spill = newSpill(ps.store, ps.survivors, ps.guarded)
	}
	switch {
	case sc.tableFull:
		sc.bypassTable = !slices.ContainsFunc(ps.candidates, func(c candidate) bool { return !c.affected })
		ps.spill.addTable(0, sc.fillKeyTable)
	case ps.spill != nil:
		ps.spill.addTable(0, sc.joinSpill)
	case ps.end > ps.first && !sc.fitsOnDisk():
		startSpacePlan(ps, sc.segmentEnds)
	default:
		ps.rewriteFrom(0)
	}
}

// fitsOnDisk reports whether the disk has ample space for the most that the pass can write.
func (sc *rangeScan) fitsOnDisk() bool {
	weight := sc.weight
	for _, c := range sc.ps.candidates {
		if c.affected {
			weight += int64(c.weight)
		}
	}
	return weight <= min(sc.freeSpace, sc.ps.store.currentBudget().Room/2)
}

// joinSpill adds the affected parcels to the spill, and resolves it.
func (sc *rangeScan) joinSpill() {
	ps, sp := sc.ps, sc.ps.spill
	resolved := func() {
		for i := range ps.candidates {
			c := &ps.candidates[i]
			end := int(c.position) + c.messages
			c.affected = c.affected && sp.replaced.next(int(c.position), end) < end
		}
		ps.rewriteFrom(0)
	}
	ps.forEachAffected(0, func(c *candidate, records []byte, next func()) {
		c.position = sp.parcelMessages
		ps.store.filters.build(c.parcel, records, &ps.packer.decoder)
		ps.guarded(func() { sp.flushFull(next) })(ps.packer.forEachInRecords(records, sp.addFromParcel))
	}, func() { sp.resolve(0, resolved) })
}
