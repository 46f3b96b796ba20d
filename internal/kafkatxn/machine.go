package kafkatxn

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

const (
	// failoverGrace is the minimum time that an open transaction has left when a new leader takes over. If the
	// transaction's whole timeout is shorter, that is the minimum instead.
	failoverGrace = 10 * time.Second
	// idExpiryGrace is how long a new leader waits before it expires any id, so that producers can return after a long
	// outage.
	idExpiryGrace = time.Hour
	// retryDelay is how long Tick waits before it repeats a refused write, or deletes more expired ids.
	retryDelay = time.Second
	// maxExpiredIDsPerWrite bounds the ids that one write deletes.
	maxExpiredIDsPerWrite = 1024
)

// Machine coordinates the transactions during one leader's term. Its owner serializes access.
//
// Each request method calls its done function once: either before the method returns, or later from a callback of the
// Host. done must not call the Machine.
type Machine struct {
	host        Host
	entriesByID map[string]*idEntry
	maxIDs      int
	// Every entry without a change in progress is in one of these heaps: entriesWithOpenTxn if it has an open
	// transaction, and otherwise entriesWithoutTxn. Both are ordered by deadline.
	entriesWithOpenTxn, entriesWithoutTxn container.Heap[*idEntry]
	// noIDExpiryBefore is the earliest time at which ids expire.
	noIDExpiryBefore time.Duration

	stagedIndex stagedOffsetIndex
	totals      Totals
}

// idEntry is the in-memory state of a transactional id.
type idEntry struct {
	id string
	// idRecord is the committed record, with one exception. Adding a transaction's first partition sets txnOpen and
	// txnStartOrChangeMs only in memory. The record's producer is NoProducer until the first write is stored.
	idRecord
	// firstSeqByPartition maps each partition of the open transaction to the lowest sequence that the transaction may
	// have there. It is kept until the transaction's ranges are closed.
	firstSeqByPartition map[Partition]uint64
	// mayStageOffsets is set once the transaction may stage offsets. It is not stored, so a new leader sets it for
	// every open transaction.
	mayStageOffsets bool
	// timeoutOrExpiryAt is when the open transaction times out, or else when the id expires.
	timeoutOrExpiryAt time.Duration

	// pendingChangeCount counts the changes in progress. It exceeds 1 only while a new leader loads the id and closes
	// the ranges of its earlier transactions.
	pendingChangeCount int
	// closingRanges is set from when a transaction's outcome is stored until its ranges are closed.
	closingRanges    bool
	changeEndWaiters []func()
	heapPosition     int
}

func (e *idEntry) Before(other *idEntry) bool { return e.timeoutOrExpiryAt < other.timeoutOrExpiryAt }
func (e *idEntry) Moved(place int)            { e.heapPosition = place }

// New builds a Machine from the rows of the table of transactional ids and from all open ranges. It asks h to close the
// ranges of transactions that have already ended.
func New(h Host, rows []Row, open []Range) (*Machine, error) {
	m := &Machine{
		host: h, entriesByID: make(map[string]*idEntry, len(rows)), maxIDs: MaxIDs,
		noIDExpiryBefore: h.Now() + idExpiryGrace,
		stagedIndex:      stagedOffsetIndex{entriesByKey: map[string][]*idEntry{}},
	}
	entries, byProducer := make([]*idEntry, len(rows)), make(map[int64]*idEntry, len(rows))
	for i, row := range rows {
		r, err := decodeRecord(row.Value)
		if err != nil {
			return nil, fmt.Errorf("loading transactional id %q: %w", row.Key, err)
		}
		e := &idEntry{id: row.Key, idRecord: r, pendingChangeCount: 1}
		entries[i], m.entriesByID[e.id], byProducer[r.producer.ID] = e, e, e
		if r.epochRaisedByEnd {
			byProducer[r.previousProducer.ID] = e // the last transaction may have used up the epochs of that id
		}
		m.stagedIndex.add(e, r.stagedOffsets)
	}
	closing := map[Txn]bool{}
	for _, r := range open {
		switch e := byProducer[r.Txn.Producer]; {
		case e != nil && r.Txn == e.currentTxn():
			e.txnOpen, e.txnStartOrChangeMs = true, r.StartedMs
			e.addRange(r)
		case !closing[r.Txn]:
			closing[r.Txn] = true
			m.closeLeftoverRanges(e, r.Txn)
		}
	}
	now, wallMs := h.Now(), h.AgingMs(IDRetention)
	for _, e := range entries {
		age := time.Duration(min(wallMs-min(e.txnStartOrChangeMs, wallMs), uint64(IDRetention.Milliseconds()))) *
			time.Millisecond
		e.timeoutOrExpiryAt = now + IDRetention - age
		if e.txnOpen {
			e.timeoutOrExpiryAt = now + max(e.txnTimeout-age, min(e.txnTimeout, failoverGrace))
			e.mayStageOffsets = true
		}
		m.endChange(e)
	}
	return m, nil
}

// closeLeftoverRanges closes the ranges of a transaction whose outcome an earlier leader stored. e is nil if no entry
// has t's producer id, which happens when the write that aborted t also changed the producer id.
func (m *Machine) closeLeftoverRanges(e *idEntry, t Txn) {
	if e == nil {
		m.host.CloseRanges(Outcome{Txn: t}, func() {})
		return
	}
	last, committed := e.lastTxnAndOutcome()
	e.pendingChangeCount++
	e.closingRanges = true
	m.host.CloseRanges(Outcome{t, committed && t == last}, func() { m.endChange(e) })
}

func (e *idEntry) addRange(r Range) {
	if e.firstSeqByPartition == nil {
		e.firstSeqByPartition = map[Partition]uint64{}
	}
	e.firstSeqByPartition[r.Partition] = r.First
}

func (m *Machine) deadlineHeapOf(e *idEntry) *container.Heap[*idEntry] {
	if e.txnOpen {
		return &m.entriesWithOpenTxn
	}
	return &m.entriesWithoutTxn
}

// beginChange marks an entry as busy, and takes it out of its deadline heap. The entry must have no change in progress.
func (m *Machine) beginChange(e *idEntry) {
	m.deadlineHeapOf(e).Remove(e.heapPosition - 1)
	e.pendingChangeCount++
}

// endChange ends a change of an entry. If no other is in progress, it returns the entry to its deadline heap and wakes
// the WhenIdle callers. An entry without a producer has no stored row, and is deleted instead.
func (m *Machine) endChange(e *idEntry) {
	e.pendingChangeCount--
	if e.pendingChangeCount > 0 {
		return
	}
	e.closingRanges = false
	if !e.txnOpen {
		e.firstSeqByPartition, e.mayStageOffsets = nil, false
	}
	if e.producer == NoProducer {
		delete(m.entriesByID, e.id)
	} else {
		m.deadlineHeapOf(e).Push(e)
	}
	for _, wake := range e.changeEndWaiters {
		wake()
	}
	e.changeEndWaiters = nil
}

// WhenIdle calls wake once the change that makes requests for id return Busy has ended, or at once if there is none.
// The change may belong to id itself, or to another id that has staged an offset with the same key. wake must not call
// the Machine.
func (m *Machine) WhenIdle(id string, wake func()) {
	e := m.entriesByID[id]
	if e != nil && e.pendingChangeCount == 0 {
		e = m.stagedIndex.findBusyEntry(e.stagedOffsets)
	}
	if e != nil {
		e.changeEndWaiters = append(e.changeEndWaiters, wake)
	} else {
		wake()
	}
}

// storeRecord writes `next` as the record of e, and then ends the change that the caller has begun on e. w may carry
// other rows and an OnStored function. If `next` ends the open transaction, done is called only after its ranges are
// closed.
func (m *Machine) storeRecord(e *idEntry, next idRecord, w Write, done func(Code)) {
	m.host.Write(m.addRecordToWrite(w, e, next, done))
}

// addRecordToWrite returns w extended to store `next` as the record of e, on which the caller has begun a change. The
// write's callbacks apply the record, end the change and call done.
func (m *Machine) addRecordToWrite(w Write, e *idEntry, next idRecord, done func(Code)) Write {
	finish := func(code Code) {
		m.endChange(e)
		done(code)
	}
	w.IDRows = append(w.IDRows, Row{e.id, next.encode()})
	ends, previousStored := next.lastEndedTxnNumber != e.lastEndedTxnNumber, w.OnStored
	if ends {
		w.EndedTxn, w.OnRangesClosed =
			&Outcome{e.currentTxn(), next.lastOutcome == CompleteCommit}, func() { finish(OK) }
	}
	m.stagedIndex.add(e, next.stagedOffsets)
	w.OnStored = func(err error) {
		if previousStored != nil {
			previousStored(err)
		}
		if err != nil {
			m.stagedIndex.remove(e, next.stagedOffsets)
			finish(Unavailable)
			return
		}
		m.applyRecord(e, next)
		e.closingRanges = ends
		if !ends {
			finish(OK)
		}
	}
	return w
}

// applyRecord updates the entry, its deadline and the totals once the record `next` is stored.
func (m *Machine) applyRecord(e *idEntry, next idRecord) {
	m.stagedIndex.remove(e, e.stagedOffsets)
	switch {
	case !next.txnOpen:
		e.timeoutOrExpiryAt = m.host.Now() + IDRetention
	case !e.txnOpen:
		e.timeoutOrExpiryAt = m.host.Now() + next.txnTimeout
	}
	switch {
	case next.lastEndedTxnNumber == e.lastEndedTxnNumber:
	case next.lastOutcome == CompleteCommit:
		m.totals.Committed++
	default:
		m.totals.Aborted++
	}
	e.idRecord = next
}

// Deadline returns when Tick has work, on the Host's clock. Every request and callback may change it.
func (m *Machine) Deadline() (at time.Duration, ok bool) {
	if len(m.entriesWithoutTxn) > 0 {
		at, ok = max(m.entriesWithoutTxn[0].timeoutOrExpiryAt, m.noIDExpiryBefore), true
	}
	if len(m.entriesWithOpenTxn) > 0 && (!ok || m.entriesWithOpenTxn[0].timeoutOrExpiryAt < at) {
		at, ok = m.entriesWithOpenTxn[0].timeoutOrExpiryAt, true
	}
	return at, ok
}

// Tick aborts the transactions that have timed out, and deletes expired ids. It returns the transactional ids of the
// timed-out transactions. If the write of an abort is refused, a later Tick retries it and returns that id again.
func (m *Machine) Tick() (timedOut []string) {
	now := m.host.Now()
	for len(m.entriesWithOpenTxn) > 0 && m.entriesWithOpenTxn[0].timeoutOrExpiryAt <= now {
		e := m.entriesWithOpenTxn[0]
		m.beginChange(e)
		e.timeoutOrExpiryAt, timedOut = now+retryDelay, append(timedOut, e.id)
		m.abortAndFence(e, func(code Code) {
			if code == OK {
				m.totals.TimedOut++
			}
		})
	}
	var expired []*idEntry
	for now >= m.noIDExpiryBefore && len(m.entriesWithoutTxn) > 0 && m.entriesWithoutTxn[0].timeoutOrExpiryAt <= now &&
		len(expired) < maxExpiredIDsPerWrite {
		expired = append(expired, m.entriesWithoutTxn[0])
		m.beginChange(m.entriesWithoutTxn[0])
	}
	if len(expired) > 0 {
		m.noIDExpiryBefore = now + retryDelay
		m.host.Write(m.buildDeletionWrite(expired...))
	}
	return timedOut
}

// abortAndFence aborts the transaction of e without a request from its producer. The caller must have begun a change on
// e. The same write raises the epoch. Otherwise the producer could continue, and commit the rest of the transaction as
// a new one.
func (m *Machine) abortAndFence(e *idEntry, done func(Code)) {
	next := e.withOutcome(CompleteAbort, m.host.WallMs())
	next.previousProducer = e.producer
	next.producer.Epoch++
	m.storeRecord(e, next, Write{}, done)
}

// buildDeletionWrite returns the write that deletes the entries' rows. The caller must have begun a change on each
// entry, which the write's callback ends.
func (m *Machine) buildDeletionWrite(entries ...*idEntry) (w Write) {
	for _, e := range entries {
		w.IDRows = append(w.IDRows, Row{Key: e.id})
	}
	w.OnStored = func(err error) {
		for _, e := range entries {
			if err == nil {
				e.producer = NoProducer
			}
			m.endChange(e)
		}
	}
	return w
}
