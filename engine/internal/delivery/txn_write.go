package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// txWriteBytes is the size at which a write takes no more transactions.
	txWriteBytes = 128 << 10
	// txFlightBytes is how much a queue may have at the journal before it waits. It leaves room in the rounds for publishes.
	txFlightBytes = 512 << 10
	// maxSpareTxWrites is how many finished writes a queue keeps for their memory.
	maxSpareTxWrites = 8
	// txRetryPause is how long the broker waits before it repeats a write of its own that was refused.
	txRetryPause = time.Second
)

// txQueue holds transactions whose next state is to be written. Those of one turn share a write.
type txQueue struct {
	container.Deque[*transaction]
	essential   bool
	flightBytes int
	spare       []*txWrite
}

// txWrite is a Write and the transactions in it.
type txWrite struct {
	port.Write
	list  []*transaction
	bytes int
}

// flush proposes what is queued.
func (t *transactions) flush(q *txQueue) {
	for q.Len() > 0 && q.flightBytes < txFlightBytes {
		w := t.newWrite(q)
		for q.Len() > 0 && w.bytes < txWriteBytes {
			t.encode(w, q.Pop())
		}
		w.Changes.Trim(txOutcomeTable, keptTxOutcomes)
		q.flightBytes += w.bytes
		if refusal := t.d.write(&w.Write); refusal != nil {
			w.Done(refusal)
		}
	}
}

func (t *transactions) newWrite(q *txQueue) *txWrite {
	if last := len(q.spare) - 1; last >= 0 {
		w := q.spare[last]
		q.spare[last], q.spare = nil, q.spare[:last]
		return w
	}
	w := &txWrite{Write: port.Write{Essential: q.essential}}
	w.Done = func(refusal *port.Refusal) { t.written(q, w, refusal) }
	w.Stalled = func(code protocol.ErrorCode, text string) {
		for _, tx := range w.list {
			t.refuseWaiters(tx, code, text)
		}
	}
	return w
}

// encode adds the next state of tx to w.
func (t *transactions) encode(w *txWrite, tx *transaction) {
	w.list, w.bytes = append(w.list, tx), w.bytes+tx.size()
	if tx.state == txPreparing {
		w.Changes.Put(txPendingTable, []byte(tx.key), tx.value)
		return
	}
	sequenceAt := tx.putOutcome(&w.Changes, tx.outcome)
	if tx.outcome != txCommitted {
		return
	}
	// The record has no producer id, so it does not disturb the partition's deduplication windows.
	record := wal.Record{Flags: wal.FlagBatch, DelayMs: tx.delayMs, Value: tx.batch()}
	w.Messages = append(w.Messages, port.WriteMessage{
		Topic: tx.topic, Partition: tx.partition, Incarnation: tx.incarnation, Record: record, SequenceAt: sequenceAt,
	})
}

// written follows a write that has committed or was refused.
func (t *transactions) written(q *txQueue, w *txWrite, refusal *port.Refusal) {
	message := -1
	for _, tx := range w.list {
		commits := tx.state == txEnding && tx.outcome == txCommitted
		if commits {
			message++
		}
		switch {
		case refusal == nil:
			t.advance(tx)
		case refusal.Message < 0 || commits && message == refusal.Message:
			t.revert(tx, refusal)
		default:
			q.Push(tx) // another transaction's partition was the cause
		}
	}
	q.flightBytes -= w.bytes
	if w.bytes <= 2*txWriteBytes && len(q.spare) < maxSpareTxWrites {
		clear(w.list)
		clear(w.Messages)
		w.Changes.Reset()
		w.list, w.Messages, w.bytes, q.spare = w.list[:0], w.Messages[:0], 0, append(q.spare, w)
	}
}

// advance follows the commit of a transaction's row or outcome.
func (t *transactions) advance(tx *transaction) {
	if tx.state == txPreparing {
		tx.value, _ = t.d.Table(txPendingTable).Get([]byte(tx.key)) // keep one copy
		t.totals.Prepared++
		t.startTimers(tx, false)
		tx.answerWaiters(func(w *txWaiter) { t.answerPrepared(w, tx.id) })
		return
	}
	_, _, sequence, _ := t.d.storedOutcome([]byte(tx.key))
	if tx.outcome == txCommitted {
		t.totals.Committed++
	} else {
		t.totals.RolledBack++
	}
	tx.answerWaiters(func(w *txWaiter) { t.answerEnded(w, tx.outcome, sequence) })
	t.remove(tx)
}

// revert takes a transaction back to its stored state after a refusal.
func (t *transactions) revert(tx *transaction, refusal *port.Refusal) {
	t.refuseWaiters(tx, refusal.Code, refusal.Text)
	if tx.state == txPreparing {
		t.remove(tx)
		return
	}
	tx.state = txPending
	tx.scheduleIn(&t.timers, max(tx.due, t.d.now+txRetryPause))
}

// refuseQueued answers the requests whose transactions wait for a write. Those in a write hear from Write.Stalled.
func (t *transactions) refuseQueued(code protocol.ErrorCode, text string) {
	for _, q := range []*txQueue{&t.writes, &t.rollbacks} {
		for i := range q.Len() {
			t.refuseWaiters(*q.At(i), code, text)
		}
	}
}
