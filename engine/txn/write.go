package txn

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// targetWriteBytes is the size at which no more transactions are added to a ledger write.
	targetWriteBytes = 128 << 10
	// maxInFlightBytes bounds a queue's uncommitted bytes, to leave space in the rounds for publishes.
	maxInFlightBytes = 512 << 10
	// maxSpareWrites is how many finished writes a queue keeps for reuse.
	maxSpareWrites = 8
	// writeRetryDelay is how long the broker waits before it repeats a write of its own that was refused.
	writeRetryDelay = time.Second
)

// writeQueue holds the transactions whose next state must be written to the ledger. Transactions that are queued in the
// same turn share a write.
type writeQueue struct {
	container.Deque[*transaction]
	allowedOnFullDisk bool
	inFlightBytes     int
	spareWrites       []*sharedWrite
}

// sharedWrite is a Write and the transactions in it.
type sharedWrite struct {
	port.Write
	transactions []*transaction
	sizeBytes    int
}

// proposeQueued packs the queued transactions into writes and proposes them, until maxInFlightBytes are in flight.
func (t *Manager) proposeQueued(q *writeQueue) {
	for q.Len() > 0 && q.inFlightBytes < maxInFlightBytes {
		w := t.newWrite(q)
		for q.Len() > 0 && w.sizeBytes < targetWriteBytes {
			t.addToWrite(w, q.Pop())
		}
		w.Changes.Trim(outcomeTable, maxStoredOutcomes)
		q.inFlightBytes += w.sizeBytes
		if refusal := t.Ledger.Propose(&w.Write); refusal != nil {
			w.Done(refusal)
		}
	}
}

func (t *Manager) newWrite(q *writeQueue) *sharedWrite {
	if last := len(q.spareWrites) - 1; last >= 0 {
		w := q.spareWrites[last]
		q.spareWrites[last], q.spareWrites = nil, q.spareWrites[:last]
		return w
	}
	w := &sharedWrite{Write: port.Write{AllowOnFullDisk: q.allowedOnFullDisk}}
	w.Done = func(refusal *port.Refusal) { t.onWriteDone(q, w, refusal) }
	w.OnStalled = func(code protocol.ErrorCode, text string) {
		for _, tx := range w.transactions {
			t.refuseWaiters(tx, code, text)
		}
	}
	return w
}

// addToWrite adds to w the change that tx waits for: its pending row, or else its outcome. For a commit it also adds
// the message.
func (t *Manager) addToWrite(w *sharedWrite, tx *transaction) {
	w.transactions, w.sizeBytes = append(w.transactions, tx), w.sizeBytes+tx.sizeBytes()
	if tx.state == preparing {
		w.Changes.Put(pendingTable, []byte(tx.key), tx.value)
		return
	}
	sequenceAt := tx.putOutcome(&w.Changes, tx.outcome)
	if tx.outcome != committed {
		return
	}
	// The record has no producer id, so it does not disturb the partition's deduplication windows.
	record := wal.Record{Flags: wal.FlagBatch, DelayMs: tx.delayMs, Value: tx.messageBatch()}
	w.Messages = append(w.Messages, port.WriteMessage{
		Topic: tx.topic, Partition: tx.partition, Incarnation: tx.incarnation,
		Record: record, SequenceOffset: sequenceAt,
	})
}

// onWriteDone updates the transactions of a write that has committed or was refused, and recycles the write.
func (t *Manager) onWriteDone(q *writeQueue, w *sharedWrite, refusal *port.Refusal) {
	message := -1
	for _, tx := range w.transactions {
		commits := tx.state == ending && tx.outcome == committed
		if commits {
			message++
		}
		switch {
		case refusal == nil:
			t.onStored(tx)
		case refusal.MessageIndex < 0 || (commits && message == refusal.MessageIndex):
			t.revertToStoredState(tx, refusal)
		default:
			q.Push(tx) // retry: another transaction's partition caused the refusal
		}
	}
	q.inFlightBytes -= w.sizeBytes
	if w.sizeBytes <= 2*targetWriteBytes && len(q.spareWrites) < maxSpareWrites {
		clear(w.transactions)
		clear(w.Messages)
		w.Changes.Reset()
		w.transactions, w.Messages, w.sizeBytes, q.spareWrites =
			w.transactions[:0], w.Messages[:0], 0, append(q.spareWrites, w)
	}
}

// onStored moves tx to its next state once its row or outcome has committed, and responds to its waiters.
func (t *Manager) onStored(tx *transaction) {
	if tx.state == preparing {
		tx.value, _ = t.Ledger.Table(pendingTable).Get([]byte(tx.key)) // share the ledger's copy
		t.totals.Prepared++
		t.startTimers(tx, false)
		tx.replyToWaiters(func(w *waitingRequest) { t.replyPrepared(w, tx.id) })
		return
	}
	_, _, sequence, _ := t.storedOutcome([]byte(tx.key))
	if tx.outcome == committed {
		t.totals.Committed++
	} else {
		t.totals.RolledBack++
	}
	tx.replyToWaiters(func(w *waitingRequest) { t.replyEnded(w, tx.outcome, sequence) })
	t.removeTransaction(tx)
}

// revertToStoredState takes a transaction back to its stored state after a refusal.
func (t *Manager) revertToStoredState(tx *transaction, refusal *port.Refusal) {
	t.refuseWaiters(tx, refusal.Code, refusal.Text)
	if tx.state == preparing {
		t.removeTransaction(tx)
		return
	}
	tx.state = pending
	tx.scheduleIn(&t.checkTimers, max(tx.dueAt, t.Clock.Now()+writeRetryDelay))
}

// RefuseQueued refuses the requests whose transactions are queued for a write. Write.OnStalled does the same for writes
// in flight.
func (t *Manager) RefuseQueued(code protocol.ErrorCode, text string) {
	for _, q := range []*writeQueue{&t.prepareAndCommitQueue, &t.rollbackQueue} {
		for i := range q.Len() {
			t.refuseWaiters(*q.At(i), code, text)
		}
	}
}
