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
	// loanTerm is how long it can take until a trim has freed space on another node: up to three checkpoints.
	loanTerm = 90 * time.Second
)

var errNoSpace = errors.New("the disk is nearly full, and no pass that fits would free more than it writes: " +
	"free space in the data directory, or purge a topic")

// budget decides what a task may write.
type budget port.Space

// space returns the present budget. The leader cannot see how much of their reserve other nodes have left, so it
// deducts what it has taken lately.
func (s *Store) space() budget {
	b := budget(s.cfg.Space())
	if s.cfg.Now() >= s.borrowedAt+loanTerm {
		s.borrowed = 0
	}
	if b.PeersFull {
		b.Spare -= s.borrowed
	}
	return b
}

// most returns the size of the largest step. It leaves a margin for rows, padding and acknowledgements.
func (b budget) most() int64 { return max(b.Spare-b.Spare/8, 0) }

// allows reports whether a step may write so many bytes in order to free so many.
func (b budget) allows(written, freed int64) bool {
	return 2*written <= b.Room || written < freed && written <= b.most()
}

// plan shortens a pass to the longest part of its range that the budget allows, by a dry run of steps 2 and 3.
//
// The rest of the range still replaces messages. Its own keys can stay in the parcels until its own pass, so a parcel
// is rewritten only if it has the key of a survivor that is copied.
type plan struct {
	ps          *pass
	budget      budget
	segmentEnds []wal.Sequence
	// scanned is the end of the range before the plan.
	scanned wal.Sequence
	// rewrites are ordered by cause. written includes the first paid of them.
	rewrites []rewrite
	paid     int
	written  int64
	// end is the best one so far.
	end wal.Sequence
}

// rewrite is the cost of an affected parcel.
type rewrite struct {
	of *candidate
	// cause is the first survivor that replaces one of its messages.
	cause wal.Sequence
	bytes int64
}

func startPlan(ps *pass, segmentEnds []wal.Sequence) {
	pl := &plan{ps: ps, segmentEnds: segmentEnds, scanned: ps.end, end: ps.first}
	ps.planned, ps.end = true, cmp.Or(ps.survivors.closedAt, ps.end)
	ps.eachAffected(0, func(c *candidate, records []byte, next func()) {
		ps.step(next)(pl.measureParcel(c, records))
	}, pl.measureRange)
}

func (pl *plan) measureParcel(c *candidate, records []byte) error {
	r := rewrite{of: c, cause: pl.scanned}
	rest, err := pl.ps.sift(c.parcel, records, func(m *message) bool {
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

func (pl *plan) measureRange() {
	ps, k := pl.ps, &pl.ps.packer
	slices.SortFunc(pl.rewrites, func(a, b rewrite) int { return cmp.Compare(a.cause, b.cause) })
	pl.budget, k.parcelBytes, k.drafts = ps.store.space(), 0, nil
	ps.next = ps.survivors.next(ps.first, ps.end)
	ps.walk(func(rec *wal.Record, _ bool) error {
		pl.consider(rec.Sequence)
		ps.next = ps.survivors.next(rec.Last()+1, ps.end)
		if pl.written > pl.budget.most() {
			ps.next = ps.end
		}
		err := k.add(rec, func(m *message) bool { return ps.survivors.has(m.seq) })
		for _, d := range k.drafts {
			pl.written += int64(d.bytes)
		}
		k.drafts = k.drafts[:0]
		return err
	}, pl.apply)
}

// consider tries an end. The survivors before it have been measured.
func (pl *plan) consider(end wal.Sequence) {
	ps := pl.ps
	for ; pl.paid < len(pl.rewrites) && pl.rewrites[pl.paid].cause < end; pl.paid++ {
		pl.written += pl.rewrites[pl.paid].bytes
	}
	segments, _ := slices.BinarySearch(pl.segmentEnds, end+1)
	freed := int64(segments) * ps.store.segmentBytes
	if end > ps.part.log.Last { // the last segment goes too
		freed = int64(ps.bytes + ps.part.trimmedBytes)
	}
	if end > pl.end && pl.budget.allows(pl.written, freed) {
		pl.end, ps.reclaims = end, pl.written < freed
	}
}

func (pl *plan) apply() {
	ps := pl.ps
	if pl.consider(ps.end); pl.end == ps.first {
		ps.part.futileEnd, ps.part.futileSpare = pl.scanned, pl.budget.most()
		ps.finish(errNoSpace)
		return
	}
	for _, r := range pl.rewrites {
		r.of.affected = r.cause < pl.end
	}
	share := float64(pl.end-ps.first) / float64(pl.scanned-ps.first)
	ps.end, ps.bytes = pl.end, uint64(share*float64(ps.bytes))
	ps.rewriteFrom(0)
}
