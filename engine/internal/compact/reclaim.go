package compact

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// maxMovedPerTask is the most parcels that one task moves or verifies, so that passes get their turn.
const maxMovedPerTask = 4096

// Reclaim returns the sequence to which the journal's partition of Topic may be trimmed: the oldest record that a row
// or a pass refers to. It also starts moving the oldest parcels to the end, if most of what follows them is garbage, if
// that frees space on a full disk, or if their files are quarantined.
func (s *Store) Reclaim() wal.Beginning {
	s.Sweep(func(error) {}) // the next call retries a failure
	found := wal.Beginning{Partition: s.log.Stream.Partition, First: cmp.Or(s.scratchFrom, s.log.Last+1)}
	for _, pc := range s.garbage {
		found.First = min(found.First, pc.recordSeq)
	}
	oldest, live := s.offset, uint64(0)
	for pc := range s.storedParcels() {
		found.First, oldest, live = min(found.First, pc.recordSeq), min(oldest, pc.offset), live+uint64(pc.bytes)
	}
	span, suspectBefore := s.offset-oldest, s.cfg.SuspectBefore(s.log.Stream.Topic)
	if !s.moving && (span > 2*live || (span > live && s.currentBudget().Room < 0) || found.First < suspectBefore) {
		s.moving = true
		s.enqueueTask((&parcelMover{store: s, suspectBefore: suspectBefore}).begin)
	}
	s.assertUnusedBefore(found.First)
	return found
}

// storedParcels yields the parcels that have a record.
func (s *Store) storedParcels() iter.Seq[*parcel] {
	return func(yield func(*parcel) bool) {
		for _, p := range s.parts {
			for _, pc := range p.parcels {
				if !pc.isLost() && !yield(pc) {
					return
				}
			}
		}
	}
}

// parcelMover is the task that appends the oldest parcels again. A damaged parcel keeps its file, and so all later
// ones, until its topic is purged or deleted. The quarantined parcels after it are only verified, to name all damaged
// topics.
type parcelMover struct {
	store         *Store
	suspectBefore wal.Sequence
	// parcels are still to be visited, oldest first. The first movesLeft of them are to be moved.
	parcels    []*parcel
	movesLeft  int
	freesSpace bool
	reads      int
}

func (m *parcelMover) begin() {
	s := m.store
	m.parcels = slices.SortedFunc(s.storedParcels(), func(a, b *parcel) int {
		return cmp.Compare(a.recordSeq, b.recordSeq)
	})
	space, wanted := s.currentBudget(), m.countWorthMoving()
	var written, bestGain int64
	for i, pc := range m.parcels[:min(len(m.parcels), maxMovedPerTask)] {
		end := s.offset
		if i+1 < len(m.parcels) {
			end = m.parcels[i+1].offset
		}
		written += int64(pc.bytes) + writeOverhead
		freed := int64(end-m.parcels[0].offset) / s.segmentBytes * s.segmentBytes
		if space.allows(written, freed) && (i < wanted || (space.Room < 0 && freed-written > bestGain)) {
			m.movesLeft, m.freesSpace, bestGain = i+1, written < freed, freed-written
		}
	}
	m.visitNext()
}

// countWorthMoving counts the oldest parcels that are quarantined, or followed by more garbage than half the size of
// all parcels.
func (m *parcelMover) countWorthMoving() int {
	var live uint64
	for _, pc := range m.parcels {
		live += uint64(pc.bytes)
	}
	after := live
	for n, pc := range m.parcels {
		if pc.recordSeq >= m.suspectBefore && m.store.offset-pc.offset <= after+live/2 {
			return n
		}
		after -= uint64(pc.bytes)
	}
	return len(m.parcels)
}

// visitNext visits a parcel, or ends the task. Reclaim tries again after a failure.
func (m *parcelMover) visitNext() {
	for len(m.parcels) > 0 && m.reads < maxMovedPerTask {
		pc, move := m.parcels[0], m.movesLeft > 0
		m.parcels, m.movesLeft = m.parcels[1:], m.movesLeft-1
		if !pc.dropped && (move || (pc.recordSeq < m.suspectBefore && pc.verifiedFor != m.suspectBefore)) {
			m.visit(pc, move)
			return
		}
	}
	m.store.moving = false
	m.store.endTask()
}

func (m *parcelMover) visit(pc *parcel, move bool) {
	done := func(err error) {
		if err != nil {
			m.movesLeft = 0
		}
		m.visitNext()
	}
	m.reads++
	m.store.readWhole(pc, func(records []byte, err error) {
		if err == nil || pc.damaged {
			pc.verifiedFor = m.suspectBefore
		} else {
			m.parcels = nil
		}
		if err != nil || pc.dropped || !move {
			done(err)
			return
		}
		m.store.writeParcel(pc, bytes.Clone(records), nil, m.freesSpace, done)
	})
}
