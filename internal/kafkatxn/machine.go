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
	// retryDelay follows a refused write that no client waits for.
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
	ids    map[string]*entry
	maxIDs int
	// Every entry that is not busy is in one of these.
	open, idle container.Heap[*entry]
	// expireFrom is the earliest time at which ids expire.
	expireFrom time.Duration

	staging staging
	totals  Totals
}

// entry is a transactional id.
type entry struct {
	id string
	// record is committed, but its open and activeMs also reflect the ranges. Its producer is NoProducer until the
	// first write is stored.
	record
	// ranges holds Range.First for the partitions of the open transaction, until they are closed.
	ranges map[Partition]uint64
	// expectsOffsets is not stored. A new leader assumes it of every open transaction.
	expectsOffsets bool
	// due is when the open transaction times out, or else when the id expires.
	due time.Duration

	// busy counts the changes in progress. Only a new leader can have more than one.
	busy int
	// closing is set between a decision and the closing of its ranges.
	closing bool
	waiters []func()
	place   int
}

func (e *entry) Before(other *entry) bool { return e.due < other.due }
func (e *entry) Moved(place int)          { e.place = place }

// New returns the machine for the rows of the coordinator's table and for all open ranges. It has h close the ranges
// of transactions that have ended.
func New(h Host, rows []Row, open []Range) (*Machine, error) {
	m := &Machine{
		host: h, ids: make(map[string]*entry, len(rows)), maxIDs: MaxIDs, expireFrom: h.Now() + expiryGrace,
		staging: staging{holders: map[string][]*entry{}},
	}
	entries, byProducer := make([]*entry, len(rows)), make(map[int64]*entry, len(rows))
	for i, row := range rows {
		r, err := decodeRecord(row.Value)
		if err != nil {
			return nil, fmt.Errorf("loading transactional id %q: %w", row.Key, err)
		}
		e := &entry{id: row.Key, record: r, busy: 1}
		entries[i], m.ids[e.id], byProducer[r.producer.ID] = e, e, e
		if r.raised {
			byProducer[r.previous.ID] = e // the last transaction may have used up the epochs of that id
		}
		m.staging.add(e, r.staged)
	}
	closing := map[Txn]bool{}
	for _, r := range open {
		switch e := byProducer[r.Txn.Producer]; {
		case e != nil && r.Txn == e.current():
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
		e.due = now + IDRetention - age
		if e.open {
			e.due = now + max(e.timeout-age, min(e.timeout, failoverGrace))
			e.expectsOffsets = true
		}
		m.release(e)
	}
	return m, nil
}

// finishClosing closes the ranges of a transaction that an earlier leader decided. e is nil if the write that aborted
// it also changed the producer id.
func (m *Machine) finishClosing(e *entry, t Txn) {
	if e == nil {
		m.host.Close(Outcome{Txn: t}, func() {})
		return
	}
	last, committed := e.committed()
	e.busy++
	e.closing = true
	m.host.Close(Outcome{t, committed && t == last}, func() { m.release(e) })
}

func (e *entry) addRange(r Range) {
	if e.ranges == nil {
		e.ranges = map[Partition]uint64{}
	}
	e.ranges[r.Partition] = r.First
}

func (m *Machine) heapOf(e *entry) *container.Heap[*entry] {
	if e.open {
		return &m.open
	}
	return &m.idle
}

// acquire begins a change of an entry that is not busy.
func (m *Machine) acquire(e *entry) {
	m.heapOf(e).Remove(e.place - 1)
	e.busy++
}

// release ends a change. An entry without a producer is not stored, and is forgotten.
func (m *Machine) release(e *entry) {
	e.busy--
	if e.busy > 0 {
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
	if e != nil && e.busy == 0 {
		e = m.staging.busyHolder(e.staged)
	}
	if e != nil {
		e.waiters = append(e.waiters, wake)
	} else {
		wake()
	}
}

// store replaces the record of an acquired entry, and releases it. w may carry other rows and a Stored function. If
// next has decided the open transaction, done waits until the ranges are closed.
func (m *Machine) store(e *entry, next record, w Write, done func(Code)) {
	m.host.Write(m.including(w, e, next, done))
}

// including returns the write that store submits.
func (m *Machine) including(w Write, e *entry, next record, done func(Code)) Write {
	next.v2 = next.v2 || m.host.AllowsV2()
	finish := func(code Code) {
		m.release(e)
		done(code)
	}
	w.Rows = append(w.Rows, Row{e.id, next.encode()})
	ends, also := next.decided != e.decided, w.Stored
	if ends {
		w.Ends, w.Closed = &Outcome{e.current(), next.outcome == CompleteCommit}, func() { finish(OK) }
	}
	m.staging.add(e, next.staged)
	w.Stored = func(err error) {
		if also != nil {
			also(err)
		}
		if err != nil {
			m.staging.remove(e, next.staged)
			finish(Unavailable)
			return
		}
		m.apply(e, next)
		e.closing = ends
		if !ends {
			finish(OK)
		}
	}
	return w
}

// apply makes a stored record the entry's.
func (m *Machine) apply(e *entry, next record) {
	m.staging.remove(e, e.staged)
	switch {
	case !next.open:
		e.due = m.host.Now() + IDRetention
	case !e.open:
		e.due = m.host.Now() + next.timeout
	}
	switch {
	case next.decided == e.decided:
	case next.outcome == CompleteCommit:
		m.totals.Committed++
	default:
		m.totals.Aborted++
	}
	e.record = next
}

// Deadline returns when Tick has work, on the Host's clock. Every request and callback may change it.
func (m *Machine) Deadline() (at time.Duration, ok bool) {
	if len(m.idle) > 0 {
		at, ok = max(m.idle[0].due, m.expireFrom), true
	}
	if len(m.open) > 0 && (!ok || m.open[0].due < at) {
		at, ok = m.open[0].due, true
	}
	return at, ok
}

// Tick aborts the transactions that have timed out and deletes expired ids. It returns the ids of those transactions.
// An id is returned again if the write is refused.
func (m *Machine) Tick() (timedOut []string) {
	now := m.host.Now()
	for len(m.open) > 0 && m.open[0].due <= now {
		e := m.open[0]
		m.acquire(e)
		e.due, timedOut = now+retryDelay, append(timedOut, e.id)
		m.abort(e, func(code Code) {
			if code == OK {
				m.totals.TimedOut++
			}
		})
	}
	var expired []*entry
	for now >= m.expireFrom && len(m.idle) > 0 && m.idle[0].due <= now && len(expired) < expiryBatch {
		expired = append(expired, m.idle[0])
		m.acquire(m.idle[0])
	}
	if len(expired) > 0 {
		m.expireFrom = now + retryDelay
		m.host.Write(m.deletion(expired...))
	}
	return timedOut
}

// abort ends the transaction of an acquired entry against its producer's will. The same write raises the epoch, or
// the producer could commit the rest of the transaction as a new one.
func (m *Machine) abort(e *entry, done func(Code)) {
	next := e.ended(CompleteAbort, m.host.WallMs())
	next.previous = e.producer
	next.producer.Epoch++
	m.store(e, next, Write{}, done)
}

// deletion returns the write that deletes acquired entries and releases them.
func (m *Machine) deletion(entries ...*entry) (w Write) {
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
