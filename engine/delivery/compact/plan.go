package compact

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// writeOverheadBytes is the most disk space that a write needs in addition to its parcel: the row, and the padding
	// of a round.
	writeOverheadBytes = 4 << 10
	// reserveRecoveryTime is how long it can take until a trim has freed space on another node: up to three
	// checkpoints.
	reserveRecoveryTime = 90 * time.Second
)

var errNoSpace = errors.New("the disk is nearly full, and no pass that fits would free more than it writes: " +
	"free space in the directory of the partition's shard, or purge a topic")

// spaceBudget is the free disk space, which limits what a pass or a parcelMover may write.
type spaceBudget port.DiskSpace

// currentSpaceBudget returns the disk space that may be used now. Each disk keeps a reserve for writes that free space.
// If the other nodes' disks are full, the leader cannot see how much of their reserve is left. It then subtracts its
// own recent writes to the reserve.
func (s *Store) currentSpaceBudget() spaceBudget {
	b := spaceBudget(s.cfg.FreeSpace())
	if s.cfg.Now() >= s.reserveUsedAt+reserveRecoveryTime {
		s.reserveUsedBytes = 0
	}
	if b.PeersFull {
		b.BytesForReclaiming -= s.reserveUsedBytes
	}
	return b
}

// maxWriteBytes returns the most that one task may write if it uses the disk's reserve. It leaves a margin for rows,
// padding and acknowledgements.
func (b spaceBudget) maxWriteBytes() int64 {
	return max(b.BytesForReclaiming-b.BytesForReclaiming/8, 0)
}

// allowsWrite reports whether a task may write `written` bytes in order to free `freed` bytes. It may if the write
// takes at most half of the free space. It also may if it frees more than it writes and stays within maxWriteBytes.
func (b spaceBudget) allowsWrite(written, freed int64) bool {
	return 2*written <= b.BytesForMessages || (written < freed && written <= b.maxWriteBytes())
}

// spacePlan shortens a pass when disk space is short. It measures what the pass would write, without writing anything,
// and ends the pass's range at the furthest sequence that the free space allows.
//
// Messages in the part of the range that is cut off still supersede older ones, which are then not copied. Older
// messages that are already in parcels can wait for the pass that compacts that part. A parcel is therefore rewritten
// only if it has the key of a survivor that this pass copies.
type spacePlan struct {
	pass        *pass
	budget      spaceBudget
	segmentEnds []wal.Sequence
	// scannedEnd is the end of the range before the plan shortened it.
	scannedEnd wal.Sequence
	// rewriteCosts has the cost of each parcel that may need rewriting, sorted by firstSupersedingSeq. plannedBytes is
	// the size of the survivors measured so far, plus the cost of the rewrites before nextRewriteIndex.
	rewriteCosts     []rewriteCost
	nextRewriteIndex int
	plannedBytes     int64
	// furthestAllowedEnd is the furthest sequence found so far up to which the pass can run within the budget.
	furthestAllowedEnd wal.Sequence
}

// rewriteCost is the number of bytes that rewriting one candidate parcel would write.
type rewriteCost struct {
	candidate *rewriteCandidate
	// firstSupersedingSeq is the sequence of the first survivor that supersedes one of the parcel's messages.
	firstSupersedingSeq wal.Sequence
	bytes               int64
}

func startSpacePlan(ps *pass, segmentEnds []wal.Sequence) {
	pl := &spacePlan{pass: ps, segmentEnds: segmentEnds, scannedEnd: ps.end, furthestAllowedEnd: ps.first}
	ps.hasSpacePlan, ps.end = true, cmp.Or(ps.survivors.noNewKeysFrom, ps.end)
	ps.forEachAffectedParcel(0, func(c *rewriteCandidate, records []byte, next func()) {
		ps.guardedContinuation(next)(pl.measureParcel(c, records))
	}, pl.measureRange)
}

func (pl *spacePlan) measureParcel(c *rewriteCandidate, records []byte) error {
	r := rewriteCost{candidate: c, firstSupersedingSeq: pl.scannedEnd}
	rest, err := pl.pass.filterParcel(c.parcel, records, func(m *message) bool {
		newer := pl.pass.survivors.newestSequenceOf(m.Key)
		if newer != 0 {
			r.firstSupersedingSeq = min(r.firstSupersedingSeq, newer)
		}
		return newer != 0
	})
	if err == nil && rest.messageCount > 0 { // a parcel with no message left is only deleted, which needs no space
		r.bytes = int64(rest.storedBytes) + writeOverheadBytes
		pl.rewriteCosts = append(pl.rewriteCosts, r)
	}
	return err
}

func (pl *spacePlan) measureRange() {
	ps, k := pl.pass, &pl.pass.packer
	slices.SortFunc(pl.rewriteCosts,
		func(a, b rewriteCost) int { return cmp.Compare(a.firstSupersedingSeq, b.firstSupersedingSeq) })
	pl.budget, k.maxParcelBytes, k.drafts = ps.store.currentSpaceBudget(), 0, nil
	ps.nextSeq = ps.survivors.next(ps.first, ps.end)
	ps.walkRange(func(rec *wal.Record, _ bool) error {
		pl.extendEndIfAffordable(rec.Sequence)
		ps.nextSeq = ps.survivors.next(rec.Last()+1, ps.end)
		if pl.plannedBytes > pl.budget.maxWriteBytes() {
			ps.nextSeq = ps.end
		}
		err := k.addSurvivors(rec, func(m *message) bool { return ps.survivors.has(m.seq) })
		for _, d := range k.drafts {
			pl.plannedBytes += int64(d.storedBytes)
		}
		k.drafts = k.drafts[:0]
		return err
	}, pl.shortenPass)
}

// extendEndIfAffordable raises furthestAllowedEnd to the sequence end, if the budget allows the pass to run that far.
// plannedBytes must already include the survivors before that sequence.
func (pl *spacePlan) extendEndIfAffordable(end wal.Sequence) {
	ps := pl.pass
	for ; pl.nextRewriteIndex < len(pl.rewriteCosts) &&
		pl.rewriteCosts[pl.nextRewriteIndex].firstSupersedingSeq < end; pl.nextRewriteIndex++ {
		pl.plannedBytes += pl.rewriteCosts[pl.nextRewriteIndex].bytes
	}
	segments, _ := slices.BinarySearch(pl.segmentEnds, end+1)
	freed := int64(segments) * ps.store.segmentBytes
	if end > ps.partition.log.Last { // the last segment is deleted too
		freed = int64(ps.rangeBytes + ps.partition.compactedSegmentBytes)
	}
	if end > pl.furthestAllowedEnd && pl.budget.allowsWrite(pl.plannedBytes, freed) {
		pl.furthestAllowedEnd, ps.freesSpace = end, pl.plannedBytes < freed
	}
}

// shortenPass ends the pass's range at furthestAllowedEnd, and starts to rewrite the old parcels. It fails the pass if
// no part of the range fits the budget.
func (pl *spacePlan) shortenPass() {
	ps := pl.pass
	pl.extendEndIfAffordable(ps.end)
	if pl.furthestAllowedEnd == ps.first {
		ps.partition.diskFullScanEnd, ps.partition.diskFullBudgetBytes = pl.scannedEnd, pl.budget.maxWriteBytes()
		ps.finish(errNoSpace)
		return
	}
	for _, r := range pl.rewriteCosts {
		r.candidate.mayHaveSupersededKeys = r.firstSupersedingSeq < pl.furthestAllowedEnd
	}
	share := float64(pl.furthestAllowedEnd-ps.first) / float64(pl.scannedEnd-ps.first)
	ps.end, ps.rangeBytes = pl.furthestAllowedEnd, uint64(share*float64(ps.rangeBytes))
	ps.rewriteParcelsFrom(0)
}
