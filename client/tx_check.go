package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

// TxDecision is the result of a TxChecker.
type TxDecision = protocol.TxDecision

// The decisions.
const (
	TxUndecided = protocol.TxUndecided // ask again later
	TxCommit    = protocol.TxCommit
	TxRollback  = protocol.TxRollback
)

// TxCheck is the broker's question about a pending transaction. Its slices belong to the application.
type TxCheck struct {
	Handle     TxHandle
	PreparedAt time.Time // by the broker's clock
	Checks     int       // made by the current leader, this one included
	Key, Value []byte
	Properties Properties
}

// TxChecker finds out what became of the work, usually a database transaction, that a pending transaction belongs to.
// It returns TxCommit if that work committed with exactly this handle, and TxRollback only if the work can never
// commit. While the work may still be running, it must return TxUndecided or prevent the work from committing. An error
// or a panic is logged and counts as TxUndecided.
//
// Up to 8 checks of a TxProducer run at once, each with a context that ends after 30 s. A check that waits for its turn
// does not count against TxProducerOptions.MaxChecks.
type TxChecker func(ctx context.Context, check TxCheck) (TxDecision, error)

const (
	maxConcurrentChecks = 8
	txCheckTimeout      = 30 * time.Second
	// The two limits of a txCheckQueue equal the number and size of the transactions that one shard of the broker may
	// have pending. Checks beyond them are dropped, and the broker repeats them later.
	maxQueuedChecks     = 1 << 16
	maxQueuedCheckBytes = 64 << 20
)

// txCheckQueue holds the checks that wait for a checker, so that the connection is read however slow the checkers are.
type txCheckQueue struct {
	mu           sync.Mutex
	arrived      sync.Cond
	waiting      container.Deque[protocol.TxCheck]
	waitingBytes int
	activeIDs    map[protocol.TxID]bool // waiting or being answered
	closed       bool
}

func newTxCheckQueue() *txCheckQueue {
	q := &txCheckQueue{activeIDs: make(map[protocol.TxID]bool)}
	q.arrived.L = &q.mu
	return q
}

// push queues the check in the payload of a TX_CHECK, unless the check is already active or the queue is full. It
// copies the payload.
func (q *txCheckQueue) push(payload []byte) error {
	var m protocol.TxCheck
	if err := m.Decode(bytes.Clone(payload)); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.activeIDs[m.ID] && q.waiting.Len() < maxQueuedChecks && q.waitingBytes < maxQueuedCheckBytes {
		q.activeIDs[m.ID] = true
		q.waitingBytes += len(m.Batch)
		q.waiting.Push(m)
		q.arrived.Signal()
	}
	return nil
}

// pop waits for a check. It reports false once the queue is closed.
func (q *txCheckQueue) pop() (protocol.TxCheck, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.waiting.Len() == 0 && !q.closed {
		q.arrived.Wait()
	}
	if q.closed {
		return protocol.TxCheck{}, false
	}
	m := q.waiting.Take()
	q.waitingBytes -= len(m.Batch)
	return m, true
}

func (q *txCheckQueue) markDone(id protocol.TxID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.activeIDs, id)
}

func (q *txCheckQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.arrived.Broadcast()
}

// startCheckers answers checks until the session ends.
func (s *txSession) startCheckers(check TxChecker) {
	ctx, cancel := context.WithCancel(context.Background())
	s.checkerGoroutines.Go(func() {
		<-s.done
		cancel()
		s.checks.close()
	})
	for range maxConcurrentChecks {
		s.checkerGoroutines.Go(func() {
			for m, ok := s.checks.pop(); ok; m, ok = s.checks.pop() {
				h := TxHandle{
					Topic: s.topic.Name, Partition: s.placementPartitionBase + m.Partition,
					Group: s.producerGroup, ID: m.ID,
				}
				decision, err := runChecker(ctx, check, h, &m)
				if decision != TxUndecided {
					limited, cancel := context.WithTimeout(ctx, txCheckTimeout)
					_, err = s.endTransaction(limited, h, decision)
					cancel()
				} else if ctx.Err() == nil {
					s.reportUndecided(&m)
				}
				if err != nil && ctx.Err() == nil && !errors.Is(err, ErrClosed) {
					s.client.cfg.Logger.Warn("transaction check failed",
						"transaction", h.String(), "checks", m.Checks, "error", err)
				}
				s.checks.markDone(m.ID)
			}
		})
	}
}

// withCheckLimits applies maxConcurrentChecks to all sessions of a producer together, and txCheckTimeout to each check.
// The timeout starts when the check does, because a check that timed out while waiting would count against MaxChecks.
func withCheckLimits(check TxChecker) TxChecker {
	running := make(chan struct{}, maxConcurrentChecks)
	return func(ctx context.Context, c TxCheck) (TxDecision, error) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
		case <-ctx.Done():
			return TxUndecided, ctx.Err()
		}
		limited, cancel := context.WithTimeout(ctx, txCheckTimeout)
		defer cancel()
		return check(limited, c)
	}
}

// runChecker runs the application's checker. With an error the decision is TxUndecided.
func runChecker(ctx context.Context, check TxChecker, h TxHandle, m *protocol.TxCheck) (_ TxDecision, err error) {
	header, err := batch.Validate(m.Batch, nil)
	if err != nil {
		return TxUndecided, err
	}
	body, err := batch.Inflate(m.Batch, nil)
	if err != nil {
		return TxUndecided, err
	}
	var message batch.Message
	batch.NextMessage(body, &header, &message)
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("the checker panicked: %v\n%s", v, debug.Stack())
		}
	}()
	decision, err := check(ctx, TxCheck{
		Handle: h, PreparedAt: time.UnixMilli(int64(m.PreparedMs)), Checks: int(m.Checks),
		Key: message.Key, Value: message.Value, Properties: rawPropertiesOf(&message).decode(),
	})
	switch {
	case err != nil:
		return TxUndecided, err
	case decision > TxRollback:
		return TxUndecided, fmt.Errorf("the checker returned the unknown decision %d", decision)
	}
	return decision, nil
}
