package kafkatxn

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// Init assigns the transactional id c.ID to a new producer. It fences the earlier producer, and calls done once
// that producer's open transaction is aborted. c.Producer is NoProducer, unless a running producer asks for a new
// epoch. freshID is a random, non-negative producer id, which is used for a new transactional id or when the epochs are
// used up.
func (m *Machine) Init(c Caller, timeout time.Duration, freshID int64, done func(Producer, Code)) {
	e, named := m.entriesByID[c.ID], c.Producer != NoProducer
	switch {
	case c.ID == "" || len(c.ID) > MaxIDBytes || (named && (c.Producer.ID < 0 || c.Producer.Epoch < 0)):
		done(NoProducer, InvalidRequest)
	case timeout < time.Millisecond || timeout > MaxTimeout:
		done(NoProducer, InvalidTimeout)
	case e == nil:
		m.createID(c, timeout, freshID, done)
	case !c.MayUse(e.describe()):
		done(NoProducer, NotOwner)
	case e.pendingChangeCount > 0:
		done(NoProducer, Busy)
	case e.wasReplacedAtTxnEnd(c.Producer) && !e.txnOpen &&
		e.producer.Epoch < fencingEpoch: // the next epoch is still unused
		next := e.idRecord
		next.lastOutcome, next.epochRaisedByEnd, next.txnTimeout, next.txnStartOrChangeMs =
			Empty, false, timeout, m.host.WallMs()
		m.beginChange(e)
		m.storeRecord(e, next, Write{}, adaptProducerCallback(next.producer, done))
	case named && c.Producer == e.previousProducer && e.producer.Epoch < fencingEpoch:
		done(e.producer, OK)
	case named && c.Producer != e.previousProducer && !e.isCurrentProducer(c.Producer):
		done(NoProducer, Fenced)
	case e.txnOpen && mutant.Is("epoch-raised-late"):
		m.beginChange(e)
		m.storeRecord(e, e.withOutcome(CompleteAbort, m.host.WallMs()), Write{},
			func(Code) { m.Init(c, timeout, freshID, done) })
	default:
		m.beginChange(e)
		m.replaceProducer(e, c, timeout, freshID, Write{}, done)
	}
}

func (e *idEntry) isCurrentProducer(p Producer) bool {
	return p == e.producer && p.Epoch < fencingEpoch
}

func (m *Machine) createID(c Caller, timeout time.Duration, freshID int64, done func(Producer, Code)) {
	var w Write
	if len(m.entriesByID) >= m.maxIDs {
		if len(m.entriesWithoutTxn) == 0 {
			done(NoProducer, OverLimit)
			return
		}
		oldest := m.entriesWithoutTxn[0]
		m.beginChange(oldest)
		w = m.buildDeletionWrite(oldest)
	}
	e := &idEntry{id: c.ID, idRecord: idRecord{producer: NoProducer}, pendingChangeCount: 1}
	m.entriesByID[e.id] = e
	m.replaceProducer(e, c, timeout, freshID, w, done)
}

// replaceProducer stores the next producer of an entry on which the caller has begun a change. The same write aborts
// any open transaction.
func (m *Machine) replaceProducer(
	e *idEntry, c Caller, timeout time.Duration, freshID int64, w Write, done func(Producer, Code),
) {
	next := e.idRecord
	next.lastOutcome, next.txnStartOrChangeMs = Empty, m.host.WallMs()
	if e.txnOpen {
		next = e.withOutcome(Empty, next.txnStartOrChangeMs)
	}
	next.producer, next.previousProducer, next.epochRaisedByEnd = e.producer.successor(freshID), c.Producer, false
	next.txnTimeout, next.ownerUser = timeout, c.nextOwner(e.describe())
	m.storeRecord(e, next, w, adaptProducerCallback(next.producer, done))
}

// adaptProducerCallback adapts done to a callback that takes only a Code. done receives p if the code is OK, and
// otherwise NoProducer.
func adaptProducerCallback(p Producer, done func(Producer, Code)) func(Code) {
	return func(code Code) {
		if code != OK {
			p = NoProducer
		}
		done(p, code)
	}
}

// Holds returns OK if the caller is the current producer of its transactional id, and otherwise the
// error code. It never returns Busy.
func (m *Machine) Holds(c Caller) Code {
	switch e := m.entriesByID[c.ID]; {
	case c.ID == "":
		return InvalidRequest
	case e == nil || e.producer == NoProducer:
		return UnknownProducer
	case !c.MayUse(e.describe()):
		return NotOwner
	case e.producer.ID != c.Producer.ID:
		return UnknownProducer
	case !e.isCurrentProducer(c.Producer):
		return Fenced
	}
	return OK
}

// callerEntry returns the entry of the caller's transactional id. The code is OK only if the caller is the id's current
// producer (see Holds) and no change of the id is in progress.
func (m *Machine) callerEntry(c Caller) (*idEntry, Code) {
	e, code := m.entriesByID[c.ID], m.Holds(c)
	if code == OK && e.pendingChangeCount > 0 {
		code = Busy
	}
	return e, code
}

// callerEntryWithOpenTxn is like callerEntry, but also requires an open transaction.
func (m *Machine) callerEntryWithOpenTxn(c Caller) (*idEntry, Code) {
	e, code := m.callerEntry(c)
	if code == OK && !e.txnOpen {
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
	case len(e.firstSeqByPartition)+len(missing) > MaxPartitions:
		done(OverLimit)
		return
	}
	m.beginChange(e)
	startedMs := m.txnStartMs(e)
	m.host.OpenRanges(e.currentTxn(), startedMs, missing, func(open []Range, err error) {
		for _, r := range open {
			e.addRange(r)
		}
		if !e.txnOpen && len(open) > 0 {
			e.txnOpen, e.txnStartOrChangeMs, e.timeoutOrExpiryAt = true, startedMs, m.host.Now()+e.txnTimeout
		}
		m.endChange(e)
		done(openRangesErrorCode(err))
	})
}

func (e *idEntry) hasPartition(p Partition) bool {
	_, ok := e.firstSeqByPartition[p]
	return ok
}

func comparePartitions(a, b Partition) int {
	return cmp.Or(
		cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Incarnation, b.Incarnation), cmp.Compare(a.Partition, b.Partition))
}

func openRangesErrorCode(err error) Code {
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

// txnStartMs returns when the open transaction began, or else the present time.
func (m *Machine) txnStartMs(e *idEntry) uint64 {
	if e.txnOpen {
		return e.txnStartOrChangeMs
	}
	return m.host.WallMs()
}

// MayAppend returns OK if partition p has been added to the caller's open transaction, and otherwise the error code.
func (m *Machine) MayAppend(c Caller, p Partition) Code {
	e, code := m.callerEntry(c)
	if code == OK && !e.hasPartition(p) {
		return InvalidState
	}
	return code
}
