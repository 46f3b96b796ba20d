package kafkatxn

import "github.com/mortarmq/mortarmq/internal/mutant"

// Moving is called with offsets just before they are written to the table of the Kafka groups. The function that it
// returns is called with the result of the write.
type Moving func(offsets []Row) (stored func(error))

func outcomeOf(commit bool) State {
	if commit {
		return CompleteCommit
	}
	return CompleteAbort
}

// End commits or aborts the caller's transaction, and calls done once it has ended in all its partitions. The producer
// keeps its epoch. Repeating the last outcome succeeds, and so does aborting a transaction that has timed out. moving,
// unless nil, is called just before the transaction's offsets are written.
func (m *Machine) End(c Caller, commit bool, moving Moving, done func(Code)) {
	outcome := outcomeOf(commit)
	switch e, repeated, code := m.entryForEnd(c); {
	case code != OK:
		done(code)
	case e.open:
		next := e.withOutcome(outcome, m.host.WallMs())
		if !commit {
			next.previous = NoProducer // or this would look like a timeout of the previous epoch
		}
		m.storeDecision(e, c, next, moving, done)
	case e.outcome == outcome:
		done(OK)
	case repeated:
		done(Fenced)
	default:
		done(InvalidState)
	}
}

// EndV2 is End in version 2 of the protocol. The write that decides also raises the epoch, so that no delayed request
// of this transaction can affect the next. done gets the producer for the next one; freshID is as for Init. An abort
// needs no open transaction, because the producer may not know whether its first request has arrived.
//
// Unless the Host allows version 2, EndV2 is End, and done gets NoProducer: the producer keeps its epoch and sequences.
func (m *Machine) EndV2(c Caller, commit bool, freshID int64, moving Moving, done func(Producer, Code)) {
	if !m.host.AllowsV2() || mutant.Is("kafka-tx-epoch-kept") {
		m.End(c, commit, moving, withProducer(NoProducer, done))
		return
	}
	outcome := outcomeOf(commit)
	switch e, repeated, code := m.entryForEnd(c); {
	case code != OK:
		done(NoProducer, code)
	case repeated && e.outcome != outcome, !repeated && commit && !e.open:
		done(NoProducer, InvalidState)
	case !repeated:
		next := e.withOutcome(outcome, m.host.WallMs())
		next.producer, next.previous, next.epochRaised = e.producer.successor(freshID), e.producer, true
		m.storeDecision(e, c, next, moving, withProducer(next.producer, done))
	case e.producer.Epoch == lastEpoch: // a timeout has used up the epochs
		next := e.idRecord
		next.producer, next.epochRaised = e.producer.successor(freshID), true
		m.acquire(e)
		m.storeRecord(e, next, Write{}, withProducer(next.producer, done))
	default:
		done(e.producer, OK)
	}
}

// entryForEnd is like callerEntry, for a request to end a transaction. It also accepts the producer that was replaced
// when the last transaction ended, as long as no other is open, and then reports the request as repeated.
func (m *Machine) entryForEnd(c Caller) (e *idEntry, repeated bool, code Code) {
	e, code = m.callerEntry(c)
	switch {
	case e == nil || (code != Fenced && code != UnknownProducer) || !e.replacedAtEnd(c.Producer):
		return e, false, code
	case e.pendingChanges > 0:
		return e, false, Busy
	case e.open:
		return e, false, Fenced
	}
	return e, true, OK
}

// storeDecision stores next, which ends the transaction of an entry that is not busy. A commit moves the staged
// offsets.
func (m *Machine) storeDecision(e *idEntry, c Caller, next idRecord, moving Moving, done func(Code)) {
	var w Write
	if next.outcome == CompleteCommit && len(e.staged) > 0 {
		if m.staging.busyHolder(e.staged) != nil {
			done(Busy)
			return
		}
		w = m.offsetsWrite(e.staged, m.reviseStaged(e.staged, e), moving)
	}
	next.owner = c.nextOwner(e.describe())
	m.acquire(e)
	m.storeRecord(e, next, w, done)
}

// Abort aborts a transaction for an administrator, as if it had timed out.
func (m *Machine) Abort(c Caller, done func(Code)) {
	e, code := m.openEntry(c)
	if code != OK {
		done(code)
		return
	}
	m.acquire(e)
	m.abort(e, done)
}
