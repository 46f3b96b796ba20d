package txn

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// Limits of one journal's transactions.
const (
	maxPending      = 1 << 16
	maxPendingBytes = 64 << 20
	// keptOutcomes is how many recent outcomes are stored, so that a repeated TX_END gets the same response.
	keptOutcomes = 100_000
	// maxWaiters bounds the requests that wait for one transaction's write.
	maxWaiters = 16
)

type state uint8

const (
	preparing state = iota // its row is queued or being written
	pending
	ending // its outcome is queued or being written; no other decision is taken meanwhile
	parked // it is in a stored manifest, and can only be dead-lettered
)

// transaction is the in-memory state of a transaction that has not ended.
type transaction struct {
	row
	state   state
	outcome outcome // valid in the states ending and parked
	waiters []waiter
	checkTimer
}

// waiter is a request that waits for a write: a TX_PREPARE if its decision is TxUndecided, and otherwise a TX_END.
type waiter struct {
	client   port.Client
	req      uint64
	decision protocol.TxDecision
}

// Manager runs the transactions of one journal. Call it in the turn of that journal's loop or during a pause.
type Manager struct {
	Config
	Journal
	journalIndex int
	peers        []*Manager // of all journals, including this one
	producers    *producerTable

	open      map[string]*transaction // by row key
	openBytes int                     // total size of the rows in open

	// Rollbacks have a queue of their own, because they are accepted on a full disk.
	writes, rollbacks writeQueue
	// Every pending transaction is in one of these heaps. Those in overdue wait for their turn to be dead-lettered.
	timers, overdue container.Heap[*transaction]
	deadLetters     deadLetterState
	index           listIndex
	totals          Stats

	// Scratch memory.
	key, frame []byte
	builder    batch.Builder
}

// Restore builds the state from the tables when the node begins to lead.
func (t *Manager) Restore() error {
	if mutant.Is("tx-forgotten") {
		return nil
	}
	for key, value := range t.Ledger.Table(pendingTable).All() {
		if !validRow(key, value) {
			return errMalformedRow
		}
		tx := t.add(decodeRow(key, value))
		t.startTimers(tx, true)
	}
	return t.restoreParkedBatch()
}

func (t *Manager) add(r row) *transaction {
	tx := &transaction{row: r}
	t.open[tx.key] = tx
	t.openBytes += tx.size()
	t.index.add(tx)
	return tx
}

func (t *Manager) remove(tx *transaction) {
	delete(t.open, tx.key)
	t.openBytes -= tx.size()
	t.index.countChange()
}

// Tick does what is due and returns when to call it again, or 0.
func (t *Manager) Tick(now time.Duration) time.Duration {
	if len(t.open) == 0 {
		return 0
	}
	t.runTimers(now)
	next := t.MoveLetters(now)
	t.flush(&t.rollbacks)
	t.flush(&t.writes)
	if len(t.timers) > 0 {
		if due := max(t.timers[0].due, now, 1); next == 0 || due < next {
			return due
		}
	}
	return next
}

// liveTopic returns the topic of a scope unless it was deleted.
func (t *Manager) liveTopic(s *scope) (port.Topic, bool) {
	topic, ok := t.Topics.Topic(s.topic)
	return topic, ok && topic.Incarnation == s.incarnation
}

// decide queues the commit or rollback of a pending transaction.
func (t *Manager) decide(tx *transaction, result outcome) {
	tx.unschedule()
	tx.state, tx.outcome = ending, result
	if result == rolledBack {
		t.rollbacks.Push(tx)
	} else {
		t.writes.Push(tx)
	}
}
