package compact

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// maxMovedPerTask is the most parcels that one parcelMover moves or verifies. The limit keeps it from delaying the
// passes that are queued after it.
const maxMovedPerTask = 4096

// ReclaimParcelLog returns the sequence to which the journal's partition of ParcelTopic may be trimmed. That is the
// oldest record that a ledger row or the running pass still refers to.
//
// It also starts a parcelMover, so that a later call can trim further, in three cases: more than half of the bytes from
// the oldest parcel on are garbage; the disk is full and there is any garbage; or the oldest records are quarantined.
func (s *Store) ReclaimParcelLog() wal.Beginning {
	s.DeleteDroppedRows(func(error) {}) // the next call retries a failure
	found := wal.Beginning{Partition: s.parcelLog.Stream.Partition,
		First: cmp.Or(s.firstSpillRecordSeq, s.parcelLog.Last+1)}
	for _, pc := range s.pendingDeletes {
		found.First = min(found.First, pc.recordSeq)
	}
	oldest, live := s.appendedBytes, uint64(0)
	for pc := range s.storedParcels() {
		found.First, oldest, live =
			min(found.First, pc.recordSeq), min(oldest, pc.byteOffset), live+uint64(pc.storedBytes)
	}
	span, suspectBefore := s.appendedBytes-oldest, s.cfg.QuarantinedBefore(s.parcelLog.Stream.Topic)
	if !s.moverQueued &&
		(span > 2*live || (span > live && s.currentSpaceBudget().BytesForMessages < 0) || found.First < suspectBefore) {
		s.moverQueued = true
		s.enqueueTask((&parcelMover{store: s, quarantinedBefore: suspectBefore}).begin)
	}
	s.assertUnusedBefore(found.First)
	return found
}

// storedParcels yields the parcels that have a record.
func (s *Store) storedParcels() iter.Seq[*parcel] {
	return func(yield func(*parcel) bool) {
		for _, p := range s.partitions {
			for _, pc := range p.parcels {
				if !pc.isLost() && !yield(pc) {
					return
				}
			}
		}
	}
}

// parcelMover is the task that copies the oldest parcels to the end of the journal's partition of ParcelTopic, so that
// their old files can be trimmed.
//
// A damaged parcel cannot be copied. Its file and all later files stay until its topic is purged or deleted, so the
// mover stops copying there. It still verifies the remaining quarantined parcels, so that every damaged topic is
// reported.
type parcelMover struct {
	store             *Store
	quarantinedBefore wal.Sequence
	// parcels has the parcels that are still to be visited, oldest first. movesLeft is how many at its front are to be
	// moved; the others are at most verified.
	parcels         []*parcel
	movesLeft       int
	freesSpace      bool
	parcelReadCount int
}

func (m *parcelMover) begin() {
	s := m.store
	m.parcels = slices.SortedFunc(s.storedParcels(), func(a, b *parcel) int {
		return cmp.Compare(a.recordSeq, b.recordSeq)
	})
	space, wanted := s.currentSpaceBudget(), m.countWorthMoving()
	var written, bestGain int64
	for i, pc := range m.parcels[:min(len(m.parcels), maxMovedPerTask)] {
		end := s.appendedBytes
		if i+1 < len(m.parcels) {
			end = m.parcels[i+1].byteOffset
		}
		written += int64(pc.storedBytes) + writeOverheadBytes
		freed := int64(end-m.parcels[0].byteOffset) / s.segmentBytes * s.segmentBytes
		if space.allowsWrite(written, freed) &&
			(i < wanted || (space.BytesForMessages < 0 && freed-written > bestGain)) {
			m.movesLeft, m.freesSpace, bestGain = i+1, written < freed, freed-written
		}
	}
	m.visitNext()
}

// countWorthMoving returns how many of the oldest parcels should be moved. A parcel should be moved if it is
// quarantined, or if the garbage after it exceeds half the total size of the live parcels.
func (m *parcelMover) countWorthMoving() int {
	var live uint64
	for _, pc := range m.parcels {
		live += uint64(pc.storedBytes)
	}
	after := live
	for n, pc := range m.parcels {
		if pc.recordSeq >= m.quarantinedBefore && m.store.appendedBytes-pc.byteOffset <= after+live/2 {
			return n
		}
		after -= uint64(pc.storedBytes)
	}
	return len(m.parcels)
}

// visitNext moves or verifies the next parcel, or ends the task if none is left. After a failure, a later call of
// Store.ReclaimParcelLog starts a new task.
func (m *parcelMover) visitNext() {
	for len(m.parcels) > 0 && m.parcelReadCount < maxMovedPerTask {
		pc, move := m.parcels[0], m.movesLeft > 0
		m.parcels, m.movesLeft = m.parcels[1:], m.movesLeft-1
		if !pc.dropped &&
			(move || (pc.recordSeq < m.quarantinedBefore && pc.verifiedForQuarantineEnd != m.quarantinedBefore)) {
			m.verifyOrMove(pc, move)
			return
		}
	}
	m.store.moverQueued = false
	m.store.endTask()
}

func (m *parcelMover) verifyOrMove(pc *parcel, move bool) {
	done := func(err error) {
		if err != nil {
			m.movesLeft = 0
		}
		m.visitNext()
	}
	m.parcelReadCount++
	m.store.readParcelRecords(pc, func(records []byte, err error) {
		if err == nil || pc.damaged {
			pc.verifiedForQuarantineEnd = m.quarantinedBefore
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
