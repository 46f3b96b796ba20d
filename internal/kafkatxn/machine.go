package kafkatxn

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

const (
	// failoverGrace is the least time that a new leader gives an open transaction, unless its timeout is shorter.
	failoverGrace = 10 * time.Second
	// expiryGrace lets producers return after a long outage before their ids expire.
	expiryGrace = time.Hour
	// retryDelay is how long Tick waits before it repeats a refused write, or deletes more expired ids.
	retryDelay = time.Second
	// expiryBatch bounds the ids that one write deletes.
	expiryBatch = 1024
)

// Machine coordinates the transactions during one leader's term. Its owner serializes access.
//
// Each request calls its done function once, before it returns or from a callback of the Host. done must not call the
// Machine.
type Machine struct {
	host   Host
	ids    map[string]*idEntry
	maxIDs int
	// Every entry without pending changes is in one of these heaps, ordered by deadline.
	open, idle container.Heap[*idEntry]
	// expireFrom is the earliest time at which ids expire.
	expireFrom time.Duration

	staging stagedIndex
	totals  Totals
}

// idEntry is the in-memory state of a transactional id.
type idEntry struct {
	id string
	// idRecord is committed, but its open and activeMs also reflect the ranges. Its producer is NoProducer until the
	// first write is stored.
	idRecord
	// ranges holds Range.First for the partitions of the open transaction, until they are closed.
	ranges map[Partition]uint64
	// expectsOffsets is set once the transaction may stage offsets. It is not stored, so a new leader sets it for every
	// open transaction.
	expectsOffsets bool
	// deadline is when the open transaction times out, or else when the id expires.
	deadline time.Duration

	// pendingChanges counts the changes in progress. Only a new leader can have more than one.
	pendingChanges int
	// closing is set between a decision and the closing of its ranges.
	closing      bool
	waiters      []func()
	heapPosition int
}

func (e *idEntry) Before(other *idEntry) bool { return e.deadline < other.deadline }
func (e *idEntry) Moved(place int)            { e.heapPosition = place }

// New returns the machine for the rows of the coordinator's table and for all open ranges. It has h close the ranges
// of transactions that have ended.
func New(h Host, rows []Row, open []Range) (*Machine, error) {
	m := &Machine{
		host: h, ids: make(map[string]*idEntry, len(rows)), maxIDs: MaxIDs, expireFrom: h.Now() + expiryGrace,
		staging: stagedIndex{holders: map[string][]*idEntry{}},
	}
	entries, byProducer := make([]*idEntry, len(rows)), make(map[int64]*idEntry, len(rows))
	for i, row := range rows {
		r, err := decodeRecord(row.Value)
		if err != nil {
			return nil, fmt.Errorf("loading transactional id %q: %w", row.Key, err)
		}
		e := &idEntry{id: row.Key, idRecord: r, pendingChanges: 1}
		entries[i], m.ids[e.id], byProducer[r.producer.ID] = e, e, e
		if r.epochRaised {
			byProducer[r.previous.ID] = e // the last transaction may have used up the epochs of that id
		}
		m.staging.add(e, r.staged)
	}
	closing := map[Txn]bool{}
	for _, r := range open {
		switch e := byProducer[r.Txn.Producer]; {
		case e != nil && r.Txn == e.currentTxn():
			e.open, e.activeMs = true, r.StartedMs
			e.addRange(r)
		case !closing[r.Txn]:
			closing[r.Txn] = true
			m.finishClosing(e, r.Txn)
		}
	}
	now, wallMs := h.Now(), h.AgingMs(IDRetention)
	for _, e := range entries {
		age := time.Duration(min(wallMs-min(e.activeMs, wallMs), uint64(IDRetention.Milliseconds()))) * time.Millisecond
		e.deadline = now + IDRetention - age
		if e.open {
			e.deadline = now + max(e.timeout-age, min(e.timeout, failoverGrace))
			e.expectsOffsets = true
		}
		m.release(e)
	}
	return m, nil
}

// finishClosing closes the ranges of a transaction that an earlier leader decided. e is nil if the write that aborted
// it also changed the producer id.
func (m *Machine) finishClosing(e *idEntry, t Txn) {
	if e == nil {
		m.host.Close(Outcome{Txn: t}, func() {})
		return
	}
	last, committed := e.lastCommitted()
	e.pendingChanges++
	e.closing = true
	m.host.Close(Outcome{t, committed && t == last}, func() { m.release(e) })
}

func (e *idEntry) addRange(r Range) {
	if e.ranges == nil {
		e.ranges = map[Partition]uint64{}
	}
	e.ranges[r.Partition] = r.First
}

func (m *Machine) heapOf(e *idEntry) *container.Heap[*idEntry] {
	if e.open {
		return &m.open
	}
	return &m.idle
}

// acquire begins a change of an entry that is not busy.
func (m *Machine) acquire(e *idEntry) {
	m.heapOf(e).Remove(e.heapPosition - 1)
	e.pendingChanges++
}

// release ends a change. An entry without a producer is not stored, and is forgotten.
func (m *Machine) release(e *idEntry) {
	e.pendingChanges--
	if e.pendingChanges > 0 {
		return
	}
	e.closing = false
	if !e.open {
		e.ranges, e.expectsOffsets = nil, false
	}
	if e.producer == NoProducer {
		delete(m.ids, e.id)
	} else {
		m.heapOf(e).Push(e)
	}
	for _, wake := range e.waiters {
		wake()
	}
	e.waiters = nil
}

// WhenIdle calls wake once the change that makes an id's requests Busy has ended, which may be at once. That is a
// change of the id, or of another that has staged one of its offsets. wake must not call the Machine.
func (m *Machine) WhenIdle(id string, wake func()) {
	e := m.ids[id]
	if e != nil && e.pendingChanges == 0 {
		e = m.staging.busyHolder(e.staged)
	}
	if e != nil {
		e.waiters = append(e.waiters, wake)
	} else {
		wake()
	}
}

// storeRecord replaces the record of an acquired entry, and releases it. w may carry other rows and a Stored function.
// If next has decided the open transaction, done waits until the ranges are closed.
func (m *Machine) storeRecord(e *idEntry, next idRecord, w Write, done func(Code)) {
	m.host.Write(m.addRecord(w, e, next, done))
}

// addRecord returns w extended to store next as the record of an acquired entry. The write's callbacks apply the
// record, release the entry and call done.
func (m *Machine) addRecord(w Write, e *idEntry, next idRecord, done func(Code)) Write {
	next.v2 = next.v2 || m.host.AllowsV2()
	finish := func(code Code) {
		m.release(e)
		done(code)
	}
	w.Rows = append(w.Rows, Row{e.id, next.encode()})
	ends, previousStored := next.lastDecided != e.lastDecided, w.Stored
	if ends {
		w.Ends, w.Closed = &Outcome{e.currentTxn(), next.outcome == CompleteCommit}, func() { finish(OK) }
	}
	m.staging.add(e, next.staged)
	w.Stored = func(err error) {
		if previousStored != nil {
			previousStored(err)
		}
		if err != nil {
			m.staging.remove(e, next.staged)
			finish(Unavailable)
			return
		}
		m.applyRecord(e, next)
		e.closing = ends
		if !ends {
			finish(OK)
		}
	}
	return w
}

// applyRecord updates the entry, its deadline and the totals once next is stored.
func (m *Machine) applyRecord(e *idEntry, next idRecord) {
	m.staging.remove(e, e.staged)
	switch {
	case !next.open:
		e.deadline = m.host.Now() + IDRetention
	case !e.open:
		e.deadline = m.host.Now() + next.timeout
	}
	switch {
	case next.lastDecided == e.lastDecided:
	case next.outcome == CompleteCommit:
		m.totals.Committed++
	default:
		m.totals.Aborted++
	}
	e.idRecord = next
}

// Deadline returns when Tick has work, on the Host's clock. Every request and callback may change it.
func (m *Machine) Deadline() (at time.Duration, ok bool) {
	if len(m.idle) > 0 {
		at, ok = max(m.idle[0].deadline, m.expireFrom), true
	}
	if len(m.open) > 0 && (!ok || m.open[0].deadline < at) {
		at, ok = m.open[0].deadline, true
	}
	return at, ok
}

// Tick aborts the transactions that have timed out and deletes expired ids. It returns the ids of those transactions.
// An id is returned again if the write is refused.
func (m *Machine) Tick() (timedOut []string) {
	now := m.host.Now()
	for len(m.open) > 0 && m.open[0].deadline <= now {
		e := m.open[0]
		m.acquire(e)
		e.deadline, timedOut = now+retryDelay, append(timedOut, e.id)
		m.abort(e, func(code Code) {
			if code == OK {
				m.totals.TimedOut++
			}
		})
	}
	var expired []*idEntry
	for now >= m.expireFrom && len(m.idle) > 0 && m.idle[0].deadline <= now && len(expired) < expiryBatch {
		expired = append(expired, m.idle[0])
		m.acquire(m.idle[0])
	}
	if len(expired) > 0 {
		m.expireFrom = now + retryDelay
		m.host.Write(m.deletionWrite(expired...))
	}
	return timedOut
}

// abort aborts the transaction of an acquired entry without a request from its producer. The same write raises the
// epoch, or the producer could commit the rest of the transaction as a new one.
func (m *Machine) abort(e *idEntry, done func(Code)) {
	next := e.withOutcome(CompleteAbort, m.host.WallMs())
	next.previous = e.producer
	next.producer.Epoch++
	m.storeRecord(e, next, Write{}, done)
}

// deletionWrite returns the write that deletes acquired entries and releases them.
func (m *Machine) deletionWrite(entries ...*idEntry) (w Write) {
	for _, e := range entries {
		w.Rows = append(w.Rows, Row{Key: e.id})
	}
	w.Stored = func(err error) {
		for _, e := range entries {
			if err == nil {
				e.producer = NoProducer
			}
			m.release(e)
		}
	}
	return w
}
