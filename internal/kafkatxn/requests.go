package kafkatxn

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// Init gives an id to a new producer. It fences the earlier one, and responds once that one's transaction is aborted.
// c.Producer is NoProducer, unless a running producer asks for a new epoch. freshID is a random, non-negative producer
// id, which is used for a new transactional id or when the epochs are used up.
func (m *Machine) Init(c Caller, timeout time.Duration, freshID int64, done func(Producer, Code)) {
	e, named := m.ids[c.ID], c.Producer != NoProducer
	switch {
	case c.ID == "" || len(c.ID) > MaxIDBytes || (named && (c.Producer.ID < 0 || c.Producer.Epoch < 0)):
		done(NoProducer, InvalidRequest)
	case timeout < time.Millisecond || timeout > MaxTimeout:
		done(NoProducer, InvalidTimeout)
	case e == nil:
		m.createID(c, timeout, freshID, done)
	case !c.MayUse(e.describe()):
		done(NoProducer, NotOwner)
	case e.pendingChanges > 0:
		done(NoProducer, Busy)
	case e.replacedAtEnd(c.Producer) && !e.open && e.producer.Epoch < lastEpoch: // the next epoch is still unused
		next := e.idRecord
		next.outcome, next.epochRaised, next.timeout, next.activeMs = Empty, false, timeout, m.host.WallMs()
		m.acquire(e)
		m.storeRecord(e, next, Write{}, withProducer(next.producer, done))
	case named && c.Producer == e.previous && e.producer.Epoch < lastEpoch:
		done(e.producer, OK)
	case named && c.Producer != e.previous && !e.heldBy(c.Producer):
		done(NoProducer, Fenced)
	case e.open && mutant.Is("epoch-raised-late"):
		m.acquire(e)
		m.storeRecord(e, e.withOutcome(CompleteAbort, m.host.WallMs()), Write{},
			func(Code) { m.Init(c, timeout, freshID, done) })
	default:
		m.acquire(e)
		m.replaceProducer(e, c, timeout, freshID, Write{}, done)
	}
}

func (e *idEntry) heldBy(p Producer) bool { return p == e.producer && p.Epoch < lastEpoch }

func (m *Machine) createID(c Caller, timeout time.Duration, freshID int64, done func(Producer, Code)) {
	var w Write
	if len(m.ids) >= m.maxIDs {
		if len(m.idle) == 0 {
			done(NoProducer, OverLimit)
			return
		}
		oldest := m.idle[0]
		m.acquire(oldest)
		w = m.deletionWrite(oldest)
	}
	e := &idEntry{id: c.ID, idRecord: idRecord{producer: NoProducer}, pendingChanges: 1}
	m.ids[e.id] = e
	m.replaceProducer(e, c, timeout, freshID, w, done)
}

// replaceProducer stores the next producer of an acquired entry, and in the same write aborts what is open.
func (m *Machine) replaceProducer(
	e *idEntry, c Caller, timeout time.Duration, freshID int64, w Write, done func(Producer, Code),
) {
	next := e.idRecord
	next.outcome, next.activeMs = Empty, m.host.WallMs()
	if e.open {
		next = e.withOutcome(Empty, next.activeMs)
	}
	next.producer, next.previous, next.epochRaised = e.producer.successor(freshID), c.Producer, false
	next.timeout, next.owner = timeout, c.nextOwner(e.describe())
	m.storeRecord(e, next, w, withProducer(next.producer, done))
}

// withProducer returns a function that passes a result on to done, with p if it is OK.
func withProducer(p Producer, done func(Producer, Code)) func(Code) {
	return func(code Code) {
		if code != OK {
			p = NoProducer
		}
		done(p, code)
	}
}

// Holds returns OK if the caller is its id's current producer, and otherwise the reason. It is never Busy.
func (m *Machine) Holds(c Caller) Code {
	switch e := m.ids[c.ID]; {
	case c.ID == "":
		return InvalidRequest
	case e == nil || e.producer == NoProducer:
		return UnknownProducer
	case !c.MayUse(e.describe()):
		return NotOwner
	case e.producer.ID != c.Producer.ID:
		return UnknownProducer
	case !e.heldBy(c.Producer):
		return Fenced
	}
	return OK
}

// callerEntry returns the entry of a caller that Holds its id, if no change is in progress.
func (m *Machine) callerEntry(c Caller) (*idEntry, Code) {
	e, code := m.ids[c.ID], m.Holds(c)
	if code == OK && e.pendingChanges > 0 {
		code = Busy
	}
	return e, code
}

// openEntry is like callerEntry, but also requires an open transaction.
func (m *Machine) openEntry(c Caller) (*idEntry, Code) {
	e, code := m.callerEntry(c)
	if code == OK && !e.open {
		code = InvalidState
	}
	return e, code
}

// AddPartitions lets the caller's transaction append to partitions, and begins it if necessary. After a failure some
// of them may have been added.
func (m *Machine) AddPartitions(c Caller, partitions []Partition, done func(Code)) {
	e, code := m.callerEntry(c)
	if code != OK {
		done(code)
		return
	}
	missing := slices.DeleteFunc(slices.Clone(partitions), e.hasPartition)
	slices.SortFunc(missing, comparePartitions)
	switch missing = slices.Compact(missing); {
	case len(missing) == 0:
		done(OK)
		return
	case len(e.ranges)+len(missing) > MaxPartitions:
		done(OverLimit)
		return
	}
	m.acquire(e)
	startedMs := m.startedMs(e)
	m.host.Open(e.currentTxn(), startedMs, missing, func(open []Range, err error) {
		for _, r := range open {
			e.addRange(r)
		}
		if !e.open && len(open) > 0 {
			e.open, e.activeMs, e.deadline = true, startedMs, m.host.Now()+e.timeout
		}
		m.release(e)
		done(openErrorCode(err))
	})
}

func (e *idEntry) hasPartition(p Partition) bool {
	_, ok := e.ranges[p]
	return ok
}

func comparePartitions(a, b Partition) int {
	return cmp.Or(
		cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Incarnation, b.Incarnation), cmp.Compare(a.Partition, b.Partition))
}

func openErrorCode(err error) Code {
	switch {
	case err == nil:
		return OK
	case errors.Is(err, protocol.CodeUnknownTopic):
		return UnknownTopic
	case errors.Is(err, protocol.CodeTxLimit):
		return OverLimit
	}
	return Unavailable
}

// startedMs returns when the open transaction began, or else the present time.
func (m *Machine) startedMs(e *idEntry) uint64 {
	if e.open {
		return e.activeMs
	}
	return m.host.WallMs()
}

// MayAppend returns OK if the caller's open transaction has a partition, and otherwise the reason.
func (m *Machine) MayAppend(c Caller, p Partition) Code {
	e, code := m.callerEntry(c)
	if code == OK && !e.hasPartition(p) {
		return InvalidState
	}
	return code
}
