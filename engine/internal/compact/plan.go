package compact

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// writeOverhead is the most that a write adds to its parcel: a row and the padding of a round.
	writeOverhead = 4 << 10
	// reserveRecoveryTime is how long it can take until a trim has freed space on another node: up to three
	// checkpoints.
	reserveRecoveryTime = 90 * time.Second
)

var errNoSpace = errors.New("the disk is nearly full, and no pass that fits would free more than it writes: " +
	"free space in the data directory, or purge a topic")

// spaceBudget decides what a task may write.
type spaceBudget port.Space

// currentBudget returns the present budget. The leader cannot see how much of their reserve other nodes have left, so
// it deducts what it has taken lately.
func (s *Store) currentBudget() spaceBudget {
	b := spaceBudget(s.cfg.Space())
	if s.cfg.Now() >= s.reserveUsedAt+reserveRecoveryTime {
		s.reserveUsed = 0
	}
	if b.PeersFull {
		b.Spare -= s.reserveUsed
	}
	return b
}

// maxWrite returns the size of the largest step. It leaves a margin for rows, padding and acknowledgements.
func (b spaceBudget) maxWrite() int64 { return max(b.Spare-b.Spare/8, 0) }

// allows reports whether a step may write so many bytes in order to free so many.
func (b spaceBudget) allows(written, freed int64) bool {
	return 2*written <= b.Room || (written < freed && written <= b.maxWrite())
}

// spacePlan shortens a pass to the longest part of its range that the budget allows, by a dry run of steps 2 and 3.
//
// The rest of the range still replaces messages. Its own keys can stay in the parcels until its own pass, so a parcel
// is rewritten only if it has the key of a survivor that is copied.
type spacePlan struct {
	ps          *pass
	budget      spaceBudget
	segmentEnds []wal.Sequence
	// scannedEnd is the end of the range before the plan.
	scannedEnd wal.Sequence
	// rewrites are ordered by cause. written includes the first countedRewrites of them.
	rewrites        []rewriteCost
	countedRewrites int
	written         int64
	// bestEnd is the furthest end that the budget has allowed so far.
	bestEnd wal.Sequence
}

// rewriteCost is the cost of an affected parcel.
type rewriteCost struct {
	of *candidate
	// cause is the first survivor that replaces one of its messages.
	cause wal.Sequence
	bytes int64
}

func startSpacePlan(ps *pass, segmentEnds []wal.Sequence) {
	pl := &spacePlan{ps: ps, segmentEnds: segmentEnds, scannedEnd: ps.end, bestEnd: ps.first}
	ps.planned, ps.end = true, cmp.Or(ps.survivors.closedAt, ps.end)
	ps.forEachAffected(0, func(c *candidate, records []byte, next func()) {
		ps.guarded(next)(pl.measureParcel(c, records))
	}, pl.measureRange)
}

func (pl *spacePlan) measureParcel(c *candidate, records []byte) error {
	r := rewriteCost{of: c, cause: pl.scannedEnd}
	rest, err := pl.ps.filterParcel(c.parcel, records, func(m *message) bool {
		newer := pl.ps.survivors.replacement(m.Key)
		if newer != 0 {
			r.cause = min(r.cause, newer)
		}
		return newer != 0
	})
	if err == nil && rest.messages > 0 { // a deletion is free
		r.bytes = int64(rest.bytes) + writeOverhead
		pl.rewrites = append(pl.rewrites, r)
	}
	return err
}

func (pl *spacePlan) measureRange() {
	ps, k := pl.ps, &pl.ps.packer
	slices.SortFunc(pl.rewrites, func(a, b rewriteCost) int { return cmp.Compare(a.cause, b.cause) })
	pl.budget, k.parcelBytes, k.drafts = ps.store.currentBudget(), 0, nil
	ps.next = ps.survivors.next(ps.first, ps.end)
	ps.walkRange(func(rec *wal.Record, _ bool) error {
		pl.tryEnd(rec.Sequence)
		ps.next = ps.survivors.next(rec.Last()+1, ps.end)
		if pl.written > pl.budget.maxWrite() {
			ps.next = ps.end
		}
		err := k.addSurvivors(rec, func(m *message) bool { return ps.survivors.has(m.seq) })
		for _, d := range k.drafts {
			pl.written += int64(d.bytes)
		}
		k.drafts = k.drafts[:0]
		return err
	}, pl.shortenPass)
}

// tryEnd makes end the best one if it is further and the budget allows it. The survivors before it must have been
// measured.
func (pl *spacePlan) tryEnd(end wal.Sequence) {
	ps := pl.ps
	for ; pl.countedRewrites < len(pl.rewrites) && pl.rewrites[pl.countedRewrites].cause < end; pl.countedRewrites++ {
		pl.written += pl.rewrites[pl.countedRewrites].bytes
	}
	segments, _ := slices.BinarySearch(pl.segmentEnds, end+1)
	freed := int64(segments) * ps.store.segmentBytes
	if end > ps.part.log.Last { // the last segment is deleted too
		freed = int64(ps.rangeBytes + ps.part.compactedSegmentBytes)
	}
	if end > pl.bestEnd && pl.budget.allows(pl.written, freed) {
		pl.bestEnd, ps.freesSpace = end, pl.written < freed
	}
}

// shortenPass ends the pass's range at the best end and starts step 2. It fails the pass if nothing fits.
func (pl *spacePlan) shortenPass() {
	ps := pl.ps
	pl.tryEnd(ps.end)
	if pl.bestEnd == ps.first {
		ps.part.noSpaceEnd, ps.part.noSpaceBudget = pl.scannedEnd, pl.budget.maxWrite()
		ps.finish(errNoSpace)
		return
	}
	for _, r := range pl.rewrites {
		r.of.affected = r.cause < pl.bestEnd
	}
	share := float64(pl.bestEnd-ps.first) / float64(pl.scannedEnd-ps.first)
	ps.end, ps.rangeBytes = pl.bestEnd, uint64(share*float64(ps.rangeBytes))
	ps.rewriteFrom(0)
}
