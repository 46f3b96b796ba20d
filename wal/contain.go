package wal

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// quarantineRepair is the state of the local repair of a quarantined partition; see Store.Contain.
type quarantineRepair struct {
	// suspectBefore, unless 0, is the first record of the files that were begun after Store.Contain.
	suspectBefore Sequence
	lifting       bool
	// sweepsRequested counts the sweeps that were requested for the trim that ends the quarantine.
	sweepsRequested int
	// foundBases has the segments that recovery saw before it quarantined the partition.
	foundBases []Sequence
	scans      map[*segment]*recordScan
}

// maxContainSweeps keeps a trim that is blocked for another reason from causing one sweep after another.
const maxContainSweeps = 4

// trimBlocked reports whether a quarantine keeps the partition from being trimmed.
func (st *stream) trimBlocked() bool { return st.quarantineErr != nil && st.repair.suspectBefore == 0 }

// Contain lets a quarantined partition recover without another node. New records go to new files, and Trim works again.
// The owner appends what it still needs of the records before suspectBefore, which it reads with ReadRequest.Nested,
// and trims them. That ends the quarantine.
//
// The caller repeats it until quarantined is false. suspectBefore is 0 if the partition's end is uncertain: it must not
// be appended to then.
func (s *Store) Contain(id StreamID) (suspectBefore Sequence, quarantined bool) {
	st := s.streams.get(id)
	if st == nil || st.quarantineErr == nil {
		return 0, false
	}
	switch c := &st.repair; {
	case s.err != nil || s.closing.started || st.resetting || c.lifting:
	case c.suspectBefore == 0 && st.endCertain():
		c.suspectBefore, st.rollPending, s.trims.hasBlockedTrims = st.next, true, true
		st.adoptFoundSegments()
	case c.suspectBefore != 0 && st.first >= c.suspectBefore && st.sideFileJobs == 0:
		s.liftQuarantine(st)
	case c.suspectBefore != 0 && s.trims.trimPoints[id] >= c.suspectBefore && c.sweepsRequested < maxContainSweeps &&
		s.sweep.phase == sweepIdle && !s.sweep.wanted:
		// The trim waits for a checkpoint of the new files.
		c.sweepsRequested++
		s.sweep.wanted = true
	}
	return st.repair.suspectBefore, true
}

// endCertain reports whether no file can hold records at or after st.next, so that appending cannot reuse a sequence.
func (st *stream) endCertain() bool {
	found := st.repair.foundBases
	return !st.endLost && !errors.Is(st.quarantineErr, errUnaccountedFile) && (len(found) == 0 || found[len(found)-1] < st.next)
}

// adoptFoundSegments adds the segments that recovery left out to st.segs, so that they can be read and trimmed. It adds
// the checkpoint's segment even if its file is missing.
func (st *stream) adoptFoundSegments() {
	for _, base := range append(st.repair.foundBases, st.durableCheckpoint.Base) {
		if i := st.segmentOf(base); st.first <= base && base <= st.durableCheckpoint.Base && (i < 0 || st.segs[i].base != base) &&
			!slices.Contains(st.staleBases, base) {
			st.segs = slices.Insert(st.segs, i+1, newSegment(st, base))
		}
	}
}

// liftQuarantine removes the quarantine report and serves the partition again. The removal is not flushed: if the
// report survives, the next start quarantines the partition and Contain is repeated.
func (s *Store) liftQuarantine(st *stream) {
	st.repair.lifting = true
	s.submit(ring.Op{Kind: ring.Remove, Path: st.reportPath}, func(op *ring.Op) {
		if op.Err != nil && !diskio.NotExist(op.Err) {
			s.log.Warn("cannot remove a quarantine report; retrying at the next start",
				logevent.FileRemoveFailed.Attr(), "path", st.reportPath, "err", op.Err)
		}
		st.quarantineErr, st.reportPath, st.quarantinedEarlier, st.repair = nil, "", false, quarantineRepair{}
		s.trims.hasLeftovers, s.sweep.wanted = true, true
	})
}
