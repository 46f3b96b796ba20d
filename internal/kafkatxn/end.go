package kafkatxn

import "github.com/mortarmq/mortarmq/internal/mutant"

// OffsetWriteHook is a hook that is called just before a Machine writes offsets to the table of Kafka groups' offsets.
// The function that it returns is called with the result of that write.
type OffsetWriteHook func(offsets []Row) (stored func(error))

func outcomeOf(commit bool) State {
	if commit {
		return CompleteCommit
	}
	return CompleteAbort
}

// End commits or aborts the caller's transaction, and calls done once the transaction has ended in all its partitions.
// The producer keeps its epoch. A request that repeats the last outcome succeeds, and so does aborting a transaction
// that has timed out. beforeOffsetWrite, unless nil, is called just before the transaction's offsets are written.
func (m *Machine) End(c Caller, commit bool, beforeOffsetWrite OffsetWriteHook, done func(Code)) {
	outcome := outcomeOf(commit)
	switch e, repeated, code := m.entryForEnd(c); {
	case code != OK:
		done(code)
	case e.txnOpen:
		next := e.withOutcome(outcome, m.host.WallMs())
		if !commit {
			next.previousProducer = NoProducer // otherwise wasReplacedAtTxnEnd would mistake this abort for a timeout
		}
		m.storeDecision(e, c, next, beforeOffsetWrite, done)
	case e.lastOutcome == outcome:
		done(OK)
	case repeated:
		done(Fenced)
	default:
		done(InvalidState)
	}
}

// EndV2 is End for version 2 of Kafka's transaction protocol. The write that ends the transaction also raises the
// producer's epoch, so that no delayed request of this transaction can affect the next. done receives the producer id
// and epoch for the next transaction. freshID is the producer id to use if the epochs are used up. An abort succeeds
// without an open transaction, because the producer may not know whether its first request has arrived.
func (m *Machine) EndV2(
	c Caller, commit bool, freshID int64, beforeOffsetWrite OffsetWriteHook, done func(Producer, Code),
) {
	if mutant.Is("kafka-tx-epoch-kept") {
		m.End(c, commit, beforeOffsetWrite, adaptProducerCallback(NoProducer, done))
		return
	}
	outcome := outcomeOf(commit)
	switch e, repeated, code := m.entryForEnd(c); {
	case code != OK:
		done(NoProducer, code)
	case repeated && e.lastOutcome != outcome, !repeated && commit && !e.txnOpen:
		done(NoProducer, InvalidState)
	case !repeated:
		next := e.withOutcome(outcome, m.host.WallMs())
		next.producer, next.previousProducer, next.epochRaisedByEnd = e.producer.successor(freshID), e.producer, true
		m.storeDecision(e, c, next, beforeOffsetWrite, adaptProducerCallback(next.producer, done))
	case e.producer.Epoch == fencingEpoch: // a timeout has used up the epochs
		next := e.idRecord
		next.producer, next.epochRaisedByEnd = e.producer.successor(freshID), true
		m.beginChange(e)
		m.storeRecord(e, next, Write{}, adaptProducerCallback(next.producer, done))
	default:
		done(e.producer, OK)
	}
}

// entryForEnd is like callerEntry, for a request to end a transaction. It also accepts the producer that was replaced
// when the last transaction ended, provided that no new transaction is open. In that case repeated is true, because the
// request concerns a transaction that has already ended.
func (m *Machine) entryForEnd(c Caller) (e *idEntry, repeated bool, code Code) {
	e, code = m.callerEntry(c)
	switch {
	case e == nil || (code != Fenced && code != UnknownProducer) || !e.wasReplacedAtTxnEnd(c.Producer):
		return e, false, code
	case e.pendingChangeCount > 0:
		return e, false, Busy
	case e.txnOpen:
		return e, false, Fenced
	}
	return e, true, OK
}

// storeDecision stores `next`, the record that ends the transaction of e. e must have no change in progress. For a
// commit, the same write copies the staged offsets to the table of Kafka groups' offsets.
func (m *Machine) storeDecision(
	e *idEntry, c Caller, next idRecord, beforeOffsetWrite OffsetWriteHook, done func(Code),
) {
	var w Write
	if next.lastOutcome == CompleteCommit && len(e.stagedOffsets) > 0 {
		if m.stagedIndex.findBusyEntry(e.stagedOffsets) != nil {
			done(Busy)
			return
		}
		w = m.buildOffsetsWrite(e.stagedOffsets, m.reviseStagedOffsets(e.stagedOffsets, e), beforeOffsetWrite)
	}
	next.ownerUser = c.nextOwner(e.describe())
	m.beginChange(e)
	m.storeRecord(e, next, w, done)
}

// Abort aborts a transaction for an administrator, as if it had timed out.
func (m *Machine) Abort(c Caller, done func(Code)) {
	e, code := m.callerEntryWithOpenTxn(c)
	if code != OK {
		done(code)
		return
	}
	m.beginChange(e)
	m.abortAndFence(e, done)
}
