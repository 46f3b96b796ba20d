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
	// firstTrustedSequence, unless 0, is the first record of the files that were begun after Store.Contain.
	firstTrustedSequence Sequence
	lifting              bool
	// sweepsRequested counts the sweeps that were requested for the trim that ends the quarantine.
	sweepsRequested int
	// foundSegmentBases has the segments that recovery saw before it quarantined the partition.
	foundSegmentBases []Sequence
	scans             map[*segment]*recordScan
}

// maxQuarantineLiftSweeps keeps a trim that is blocked for another reason from causing one sweep after another.
const maxQuarantineLiftSweeps = 4

// trimBlocked reports whether a quarantine keeps the partition from being trimmed.
func (st *stream) trimBlocked() bool {
	return st.quarantineErr != nil && st.repair.firstTrustedSequence == 0
}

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
	case c.firstTrustedSequence == 0 && st.endSequenceIsCertain():
		c.firstTrustedSequence, st.rollPending, s.trims.hasBlockedTrims = st.nextAddedSequence, true, true
		st.adoptFoundSegments()
	case c.firstTrustedSequence != 0 && st.first >= c.firstTrustedSequence && st.sideFileJobs == 0:
		s.liftQuarantine(st)
	case c.firstTrustedSequence != 0 && s.trims.trimPoints[id] >= c.firstTrustedSequence && c.sweepsRequested < maxQuarantineLiftSweeps &&
		s.sweep.phase == sweepIdle && !s.sweep.wanted:
		// The trim waits for a checkpoint of the new files.
		c.sweepsRequested++
		s.sweep.wanted = true
	}
	return st.repair.firstTrustedSequence, true
}

// endSequenceIsCertain reports whether no file can hold records at or after st.nextAddedSequence, so that appending
// cannot reuse a sequence.
func (st *stream) endSequenceIsCertain() bool {
	found := st.repair.foundSegmentBases
	return !st.endLost && !errors.Is(st.quarantineErr, errUnaccountedFile) && (len(found) == 0 || found[len(found)-1] < st.nextAddedSequence)
}

// adoptFoundSegments adds the segments that recovery left out to st.segs, so that they can be read and trimmed. It adds
// the checkpoint's segment even if its file is missing.
func (st *stream) adoptFoundSegments() {
	for _, base := range append(st.repair.foundSegmentBases, st.durableCheckpoint.Base) {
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
		s.trims.hasUnremovedSegments, s.sweep.wanted = true, true
	})
}
