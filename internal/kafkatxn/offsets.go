package kafkatxn

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strings"
)

// Of two changes to a group's offset, the one that was requested later wins, even if the earlier one is in a
// transaction that commits afterwards. So a write that changes an offset also changes the copies that open transactions
// staged before it. Their commits then rewrite the same value.

// stagedOffset is a row that is written to the table of the Kafka groups if its transaction commits.
type stagedOffset struct {
	Row
	// order rises with every Stage. It is 0 if it was loaded from a record of version 1.
	order uint64
}

// stagedIndex indexes the offsets that undecided transactions have staged or are staging.
type stagedIndex struct {
	// holders has the entries for each key. A busy entry may be there twice: with its record and with its next one.
	holders   map[string][]*idEntry
	bytes     int
	lastOrder uint64
}

func (s *stagedIndex) add(e *idEntry, offsets []stagedOffset) {
	s.bytes += stagedBytes(offsets)
	for _, o := range offsets {
		s.holders[o.Key], s.lastOrder = append(s.holders[o.Key], e), max(s.lastOrder, o.order)
	}
}

func (s *stagedIndex) remove(e *idEntry, offsets []stagedOffset) {
	s.bytes -= stagedBytes(offsets)
	for _, o := range offsets {
		if list := s.holders[o.Key]; len(list) == 1 {
			delete(s.holders, o.Key)
		} else {
			i := slices.Index(list, e)
			s.holders[o.Key] = slices.Delete(list, i, i+1)
		}
	}
}

// busyHolder returns an entry that has one of the keys and a change in progress, or nil.
func (s *stagedIndex) busyHolder(offsets []stagedOffset) *idEntry {
	for _, o := range offsets {
		for _, e := range s.holders[o.Key] {
			if e.pendingChanges > 0 {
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

// MayStage returns OK if the caller Begins or has called AddOffsets in its open transaction, and otherwise the reason.
// Other offsets may be the delayed ones of an earlier transaction.
func (m *Machine) MayStage(c Caller) Code {
	e, code := m.callerEntry(c)
	if code == OK && !e.expectsOffsets && !c.Begins {
		return InvalidState
	}
	return code
}

// Stage adds offsets to the caller's transaction. They are written to the table of the Kafka groups if it commits. The
// rows' values are retained, not copied. Unless Stage has failed, Unstable reports their keys as soon as it returns.
func (m *Machine) Stage(c Caller, offsets []Row, done func(Code)) {
	e, code := m.callerEntry(c)
	if code == OK && !e.open && !c.Begins {
		code = InvalidState
	}
	if code != OK {
		done(code)
		return
	}
	e.expectsOffsets = true
	if e.open && len(offsets) == 0 {
		done(OK)
		return
	}
	staged := make([]stagedOffset, 0, len(offsets)+len(e.staged))
	for _, row := range slices.Backward(offsets) { // the last value of a key counts
		staged = append(staged, stagedOffset{row, m.staging.lastOrder + 1})
	}
	staged = append(staged, e.staged...)
	slices.SortStableFunc(staged, func(a, b stagedOffset) int { return cmp.Compare(a.Key, b.Key) })
	staged = slices.CompactFunc(staged, func(a, b stagedOffset) bool { return a.Key == b.Key })
	size := stagedBytes(staged)
	if size > MaxStagedBytes || (size > 0 && m.staging.bytes-stagedBytes(e.staged)+size > MaxTotalStagedBytes) {
		e.expectsOffsets = e.open
		done(OffsetsTooLarge)
		return
	}
	next := e.idRecord
	next.staged, next.open, next.activeMs = staged, true, m.startedMs(e)
	m.acquire(e)
	m.storeRecord(e, next, Write{}, done)
}

// HasStaged reports whether any key is Unstable.
func (m *Machine) HasStaged() bool { return len(m.staging.holders) > 0 }

// Unstable returns the keys with a prefix that undecided transactions have staged.
func (m *Machine) Unstable(prefix string) map[string]bool {
	keys := map[string]bool{}
	for key := range m.staging.holders {
		if strings.HasPrefix(key, prefix) {
			keys[key] = true
		}
	}
	return keys
}

// Supersede must precede a change of offsets outside a transaction. If open transactions would undo some of the rows,
// it writes those rows and revises the transactions, atomically. The keys are distinct, and moving may be nil.
//
// If one of those transactions has a change in progress, Supersede does nothing and returns its id, for WhenIdle.
func (m *Machine) Supersede(rows []Row, moving Moving) (busyID string) {
	var changes []stagedOffset
	for _, row := range rows {
		if len(m.staging.holders[row.Key]) > 0 {
			changes = append(changes, stagedOffset{row, math.MaxUint64})
		}
	}
	if e := m.staging.busyHolder(changes); e != nil {
		return e.id
	}
	if revisions := m.reviseStaged(changes, nil); len(revisions) > 0 {
		m.host.Write(m.offsetsWrite(changes, revisions, moving))
	}
	return ""
}

// offsetRevision is the next state of an open transaction's offsets. An offset with a nil Value is to be dropped.
type offsetRevision struct {
	entry  *idEntry
	staged []stagedOffset
	bytes  int
}

// reviseStaged returns the revisions that apply changes to the offsets staged before them. by is the entry that commits
// the changes, or nil. No entry that has staged one of their keys may be busy.
func (m *Machine) reviseStaged(changes []stagedOffset, by *idEntry) (revisions []*offsetRevision) {
	byEntry, total := map[*idEntry]*offsetRevision{}, m.staging.bytes
	for _, change := range changes {
		for _, e := range m.staging.holders[change.Key] {
			if e == by {
				continue
			}
			i, _ := slices.BinarySearchFunc(e.staged, change.Key, func(o stagedOffset, key string) int {
				return cmp.Compare(o.Key, key)
			})
			old := e.staged[i]
			// Where the order was not stored, the transaction that began first is taken to have staged first.
			earlier := old.order < change.order || (old.order == change.order && e.activeMs < by.activeMs)
			if !earlier || bytes.Equal(old.Value, change.Value) {
				continue
			}
			r := byEntry[e]
			if r == nil {
				r = &offsetRevision{e, slices.Clone(e.staged), stagedBytes(e.staged)}
				byEntry[e], revisions = r, append(revisions, r)
			}
			growth := len(change.Value) - len(old.Value)
			if r.bytes+growth > MaxStagedBytes || total+growth > MaxTotalStagedBytes {
				r.staged[i].Value = nil // the commit has the same result, but the key is stable sooner
				continue
			}
			r.staged[i].Value, r.bytes, total = change.Value, r.bytes+growth, total+growth
		}
	}
	return revisions
}

// offsetsWrite returns the write that stores offsets and revisions. The revised entries are busy until it has ended.
func (m *Machine) offsetsWrite(offsets []stagedOffset, revisions []*offsetRevision, moving Moving) Write {
	w := Write{Offsets: make([]Row, len(offsets))}
	for i, o := range offsets {
		w.Offsets[i] = o.Row
	}
	if moving != nil {
		w.Stored = moving(w.Offsets)
	}
	for _, r := range revisions {
		next := r.entry.idRecord
		next.staged = slices.DeleteFunc(r.staged, func(o stagedOffset) bool { return o.Value == nil })
		m.acquire(r.entry)
		w = m.addRecord(w, r.entry, next, func(Code) {})
	}
	return w
}
