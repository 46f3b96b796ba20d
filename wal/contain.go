package wal

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// containment is the state of a quarantined partition whose records belong to many topics.
type containment struct {
	// before, unless 0, is the first record of the files that were begun after Store.Contain.
	before  Sequence
	lifting bool
	// sweeps counts those that were requested for the trim that ends the quarantine.
	sweeps int
	// found has the segments that recovery saw before it quarantined the partition.
	found   []Sequence
	surveys map[*segment]*survey
}

// maxContainSweeps keeps a trim that is blocked for another reason from causing one sweep after another.
const maxContainSweeps = 4

// frozen reports whether a quarantine keeps the partition from being trimmed.
func (st *stream) frozen() bool { return st.bad != nil && st.contained.before == 0 }

// Contain lets a quarantined partition recover without another node. New records go to new files, and Trim works again.
// The owner appends what it still needs of the records before suspectBefore, which it reads with ReadRequest.Nested,
// and trims them. That ends the quarantine.
//
// The caller repeats it until quarantined is false. suspectBefore is 0 if the partition's end is uncertain: it must not
// be appended to then.
func (s *Store) Contain(id StreamID) (suspectBefore Sequence, quarantined bool) {
	st := s.streams.get(id)
	if st == nil || st.bad == nil {
		return 0, false
	}
	switch c := &st.contained; {
	case s.err != nil || s.closing.started || st.restarting || c.lifting:
	case c.before == 0 && st.endCertain():
		c.before, st.rolls, s.trims.blocked = st.next, true, true
		st.adoptFound()
	case c.before != 0 && st.first >= c.before && st.jobs == 0:
		s.liftQuarantine(st)
	case c.before != 0 && s.trims.firsts[id] >= c.before && c.sweeps < maxContainSweeps &&
		s.sweep.phase == sweepIdle && !s.sweep.wanted:
		// The trim waits for a checkpoint of the new files.
		c.sweeps++
		s.sweep.wanted = true
	}
	return st.contained.before, true
}

func (st *stream) endCertain() bool {
	found := st.contained.found
	return !st.endLost && !errors.Is(st.bad, errUnaccounted) && (len(found) == 0 || found[len(found)-1] < st.next)
}

// adoptFound lists the segments that recovery left out, and the checkpoint's even if its file is missing.
func (st *stream) adoptFound() {
	for _, base := range append(st.contained.found, st.saved.Base) {
		if i := st.segmentOf(base); st.first <= base && base <= st.saved.Base && (i < 0 || st.segs[i].base != base) &&
			!slices.Contains(st.stale, base) {
			st.segs = slices.Insert(st.segs, i+1, newSegment(st, base))
		}
	}
}

// liftQuarantine removes the report. If that does not last, the next start contains the partition once more.
func (s *Store) liftQuarantine(st *stream) {
	st.contained.lifting = true
	s.do(ring.Op{Kind: ring.Remove, Path: st.report}, func(op *ring.Op) {
		if op.Err != nil && !diskio.NotExist(op.Err) {
			s.log.Warn("cannot remove a quarantine report; retrying at the next start",
				logevent.FileRemoveFailed.Attr(), "path", st.report, "err", op.Err)
		}
		st.bad, st.report, st.reported, st.contained = nil, "", false, containment{}
		s.trims.leftovers, s.sweep.wanted = true, true
	})
}
