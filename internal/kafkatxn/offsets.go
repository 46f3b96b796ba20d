package kafkatxn

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strings"
)

// Of two changes to a group's offset, the one that was requested later wins, even if the earlier one is in a
// transaction that commits afterwards. To ensure that, a write that changes an offset also updates the copies of it
// that open transactions staged earlier. When those transactions commit, they write the newer value again.

// stagedOffset is a row that is written to the table of the Kafka groups if its transaction commits.
type stagedOffset struct {
	Row
	// stageOrder tells which of two offsets was staged later: it increases with every call of Stage. It is 0 if
	// the offset was loaded from a record of version 1.
	stageOrder uint64
}

// stagedOffsetIndex indexes the offsets that undecided transactions have staged or are staging.
type stagedOffsetIndex struct {
	// entriesByKey lists, for each offset key, the entries that have staged it. An entry with a write in progress may
	// be listed twice: for its committed record and for the one being written.
	entriesByKey   map[string][]*idEntry
	totalBytes     int
	lastStageOrder uint64
}

func (s *stagedOffsetIndex) add(e *idEntry, offsets []stagedOffset) {
	s.totalBytes += stagedBytes(offsets)
	for _, o := range offsets {
		s.entriesByKey[o.Key], s.lastStageOrder = append(s.entriesByKey[o.Key], e), max(s.lastStageOrder, o.stageOrder)
	}
}

func (s *stagedOffsetIndex) remove(e *idEntry, offsets []stagedOffset) {
	s.totalBytes -= stagedBytes(offsets)
	for _, o := range offsets {
		if list := s.entriesByKey[o.Key]; len(list) == 1 {
			delete(s.entriesByKey, o.Key)
		} else {
			i := slices.Index(list, e)
			s.entriesByKey[o.Key] = slices.Delete(list, i, i+1)
		}
	}
}

// findBusyEntry returns an entry that has staged the key of one of the offsets and has a change in progress, or nil.
func (s *stagedOffsetIndex) findBusyEntry(offsets []stagedOffset) *idEntry {
	for _, o := range offsets {
		for _, e := range s.entriesByKey[o.Key] {
			if e.pendingChangeCount > 0 {
				return e
			}
		}
	}
	return nil
}

// AddOffsets begins the caller's transaction if necessary, so that it can stage offsets.
func (m *Machine) AddOffsets(c Caller, done func(Code)) {
	c.Begins = true
	m.Stage(c, nil, done)
}

// MayStage returns OK if the caller may stage offsets, and otherwise the error code. The caller must have c.Begins
// set, or have called AddOffsets in its open transaction. Without either, the request may be a delayed one from an
// earlier transaction.
func (m *Machine) MayStage(c Caller) Code {
	e, code := m.callerEntry(c)
	if code == OK && !e.mayStageOffsets && !c.Begins {
		return InvalidState
	}
	return code
}

// Stage adds offsets to the caller's transaction. They are written to the table of the Kafka groups if it
// commits. The rows' values are retained, not copied. Unless the call has failed, Unstable reports their keys
// as soon as the call returns.
func (m *Machine) Stage(c Caller, offsets []Row, done func(Code)) {
	e, code := m.callerEntry(c)
	if code == OK && !e.txnOpen && !c.Begins {
		code = InvalidState
	}
	if code != OK {
		done(code)
		return
	}
	e.mayStageOffsets = true
	if e.txnOpen && len(offsets) == 0 {
		done(OK)
		return
	}
	staged := make([]stagedOffset, 0, len(offsets)+len(e.stagedOffsets))
	for _, row := range slices.Backward(offsets) { // the last value of a key counts
		staged = append(staged, stagedOffset{row, m.stagedIndex.lastStageOrder + 1})
	}
	staged = append(staged, e.stagedOffsets...)
	slices.SortStableFunc(staged, func(a, b stagedOffset) int { return cmp.Compare(a.Key, b.Key) })
	staged = slices.CompactFunc(staged, func(a, b stagedOffset) bool { return a.Key == b.Key })
	size := stagedBytes(staged)
	if size > MaxStagedBytes ||
		(size > 0 && m.stagedIndex.totalBytes-stagedBytes(e.stagedOffsets)+size > MaxTotalStagedBytes) {
		e.mayStageOffsets = e.txnOpen
		done(OffsetsTooLarge)
		return
	}
	next := e.idRecord
	next.stagedOffsets, next.txnOpen, next.txnStartOrChangeMs = staged, true, m.txnStartMs(e)
	m.beginChange(e)
	m.storeRecord(e, next, Write{}, done)
}

// HasStaged reports whether any undecided transaction has staged an offset.
func (m *Machine) HasStaged() bool { return len(m.stagedIndex.entriesByKey) > 0 }

// Unstable returns the offset keys that begin with prefix and that undecided transactions have staged.
func (m *Machine) Unstable(prefix string) map[string]bool {
	keys := map[string]bool{}
	for key := range m.stagedIndex.entriesByKey {
		if strings.HasPrefix(key, prefix) {
			keys[key] = true
		}
	}
	return keys
}

// Supersede must be called before offsets are changed outside a transaction. An open transaction that has
// staged one of the same keys would undo the change when it commits. If there is such a transaction,
// Supersede atomically writes the affected rows and updates the transaction's staged copies. The rows'
// keys must be distinct, and beforeOffsetWrite may be nil.
//
// If one of those transactions has a change in progress, Supersede does nothing and returns that
// transactional id. The caller can wait for the id with WhenIdle.
func (m *Machine) Supersede(rows []Row, beforeOffsetWrite OffsetWriteHook) (busyID string) {
	var changes []stagedOffset
	for _, row := range rows {
		if len(m.stagedIndex.entriesByKey[row.Key]) > 0 {
			changes = append(changes, stagedOffset{row, math.MaxUint64})
		}
	}
	if e := m.stagedIndex.findBusyEntry(changes); e != nil {
		return e.id
	}
	if revisions := m.reviseStagedOffsets(changes, nil); len(revisions) > 0 {
		m.host.Write(m.buildOffsetsWrite(changes, revisions, beforeOffsetWrite))
	}
	return ""
}

// stagedOffsetsRevision is the updated list of one open transaction's staged offsets. An offset with a nil Value is to
// be dropped.
type stagedOffsetsRevision struct {
	entry         *idEntry
	stagedOffsets []stagedOffset
	totalBytes    int
}

// reviseStagedOffsets returns a revision for each transaction that staged one of the changed offsets earlier, with a
// different value. committer is the entry whose commit makes the changes, or nil. No entry that has staged one of the
// changed keys may have a change in progress.
func (m *Machine) reviseStagedOffsets(changes []stagedOffset, committer *idEntry) (revisions []*stagedOffsetsRevision) {
	byEntry, total := map[*idEntry]*stagedOffsetsRevision{}, m.stagedIndex.totalBytes
	for _, change := range changes {
		for _, e := range m.stagedIndex.entriesByKey[change.Key] {
			if e == committer {
				continue
			}
			i, _ := slices.BinarySearchFunc(e.stagedOffsets, change.Key, func(o stagedOffset, key string) int {
				return cmp.Compare(o.Key, key)
			})
			old := e.stagedOffsets[i]
			// A record of version 1 has no stageOrder. Of two such offsets, the one whose transaction began first
			// counts as the earlier.
			earlier := old.stageOrder < change.stageOrder ||
				(old.stageOrder == change.stageOrder && e.txnStartOrChangeMs < committer.txnStartOrChangeMs)
			if !earlier || bytes.Equal(old.Value, change.Value) {
				continue
			}
			r := byEntry[e]
			if r == nil {
				r = &stagedOffsetsRevision{e, slices.Clone(e.stagedOffsets), stagedBytes(e.stagedOffsets)}
				byEntry[e], revisions = r, append(revisions, r)
			}
			growth := len(change.Value) - len(old.Value)
			if r.totalBytes+growth > MaxStagedBytes || total+growth > MaxTotalStagedBytes {
				// The new value would exceed a size limit, so drop the staged copy. The commit then has the same
				// result. The only difference is that Unstable stops reporting the key sooner.
				r.stagedOffsets[i].Value = nil
				continue
			}
			r.stagedOffsets[i].Value, r.totalBytes, total = change.Value, r.totalBytes+growth, total+growth
		}
	}
	return revisions
}

// buildOffsetsWrite returns the write that stores offsets and revisions. The revised entries are busy until it has
// ended.
func (m *Machine) buildOffsetsWrite(
	offsets []stagedOffset, revisions []*stagedOffsetsRevision, beforeOffsetWrite OffsetWriteHook,
) Write {
	w := Write{Offsets: make([]Row, len(offsets))}
	for i, o := range offsets {
		w.Offsets[i] = o.Row
	}
	if beforeOffsetWrite != nil {
		w.OnStored = beforeOffsetWrite(w.Offsets)
	}
	for _, r := range revisions {
		next := r.entry.idRecord
		next.stagedOffsets = slices.DeleteFunc(r.stagedOffsets, func(o stagedOffset) bool { return o.Value == nil })
		m.beginChange(r.entry)
		w = m.addRecordToWrite(w, r.entry, next, func(Code) {})
	}
	return w
}
