package txn

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// Limits of one journal's transactions.
const (
	maxPendingTransactions = 1 << 16
	maxPendingBytes        = 64 << 20
	// maxStoredOutcomes is how many recent outcomes are stored, so that a repeated TX_END gets the same response.
	maxStoredOutcomes = 100_000
	// maxWaiters bounds the requests that wait for one transaction's write.
	maxWaiters = 16
)

type transactionState uint8

const (
	preparing transactionState = iota // its row is queued or being written
	pending                           // its row is stored, and it waits for a decision
	// its outcome is queued or being written; no other decision is taken meanwhile
	ending
	awaitingDeadLetter // the decision to dead-letter it is stored, and is final
)

// transaction is the in-memory state of a transaction that has not ended.
type transaction struct {
	pendingRow
	state   transactionState
	outcome outcome // valid in the states ending and awaitingDeadLetter
	waiters []waitingRequest
	checkTimer
}

// waitingRequest is a request that waits for a write: a TX_PREPARE if its decision is TxUndecided, and otherwise a
// TX_END.
type waitingRequest struct {
	client    port.Client
	requestID uint64
	decision  protocol.TxDecision
}

// Manager runs the transactions of one journal. Call its methods on that journal's delivery loop, or while all delivery
// loops are paused.
type Manager struct {
	Config
	LoopDeps
	journalIndex  int
	allManagers   []*Manager // the managers of all journals, including this one
	producerTable *producerTable

	openByKey map[string]*transaction // by row key
	openBytes int                     // total size of the rows in openByKey

	// prepareAndCommitQueue queues prepares and commits. Rollbacks have their own queue, because they are accepted on a
	// full disk.
	prepareAndCommitQueue, rollbackQueue writeQueue
	// Every pending transaction is in one of these heaps. Those in checkTimers wait for their next check or their
	// timeout. Those in deadLetterQueue have run out of checks or time, and wait to be dead-lettered.
	checkTimers, deadLetterQueue container.Heap[*transaction]
	deadLetterProgress           deadLetterBatchProgress
	listIndex                    listIndex
	totals                       Stats

	// These buffers are reused to avoid allocations.
	scratchKey, scratchFrame []byte
	scratchBuilder           batch.Builder
}

// LoadFromLedger rebuilds the pending transactions from the ledger's tables. It is called when the node begins to lead.
func (t *Manager) LoadFromLedger() error {
	if mutant.Is("tx-forgotten") {
		return nil
	}
	for key, value := range t.Ledger.Table(pendingTable).All() {
		if !isValidPendingRow(key, value) {
			return errMalformedRow
		}
		tx := t.addTransaction(decodeRow(key, value))
		t.startTimers(tx, true)
	}
	return t.resumeDeadLetterBatch()
}

func (t *Manager) addTransaction(r pendingRow) *transaction {
	tx := &transaction{pendingRow: r}
	t.openByKey[tx.key] = tx
	t.openBytes += tx.sizeBytes()
	t.listIndex.add(tx)
	return tx
}

func (t *Manager) removeTransaction(tx *transaction) {
	delete(t.openByKey, tx.key)
	t.openBytes -= tx.sizeBytes()
	t.listIndex.countChange()
}

// Tick runs the timers that are due, advances dead-lettering and proposes the queued writes. It returns when to call it
// again, or 0 if no call is needed.
func (t *Manager) Tick(now time.Duration) time.Duration {
	if len(t.openByKey) == 0 {
		return 0
	}
	t.runTimers(now)
	next := t.AdvanceDeadLettering(now)
	t.proposeQueued(&t.rollbackQueue)
	t.proposeQueued(&t.prepareAndCommitQueue)
	if len(t.checkTimers) > 0 {
		if due := max(t.checkTimers[0].dueAt, now, 1); next == 0 || due < next {
			return due
		}
	}
	return next
}

// topicIfExists returns the topic that s names. The result is false if that topic was deleted.
func (t *Manager) topicIfExists(s *producerScope) (port.Topic, bool) {
	topic, ok := t.Topics.Topic(s.topic)
	return topic, ok && topic.Incarnation == s.incarnation
}

// queueDecision queues the commit or rollback of a pending transaction.
func (t *Manager) queueDecision(tx *transaction, result outcome) {
	tx.unschedule()
	tx.state, tx.outcome = ending, result
	if result == rolledBack {
		t.rollbackQueue.Push(tx)
	} else {
		t.prepareAndCommitQueue.Push(tx)
	}
}
