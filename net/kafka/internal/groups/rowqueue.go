package groups

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// rowQueue writes rows in order, so that the table always holds a prefix of the queued rows.
//
// The ledger may refuse one write and commit the next, which could store a partition's new owner while its old owner is
// still stored. So only one write is in flight at a time, and rows that arrive meanwhile are batched for later. Nothing
// is written after a failure, or once ctx has ended.
//
// It is safe for concurrent use.
type rowQueue struct {
	ctx    context.Context
	table  rowTable
	failed atomic.Bool

	mu      sync.Mutex
	batches []*rowBatch // the first is in flight
}

// rowBatch is the rows of one write to the table. A nil batch counts as committed.
type rowBatch struct {
	rows      []coord.Row
	sizeBytes int
	// succeeded is set before done is closed.
	succeeded atomic.Bool
	done      chan struct{}
}

func (b *rowBatch) committed() bool { return b == nil || b.succeeded.Load() }

// wait blocks until the batch's write has ended or ctx has. It reports whether the batch and all earlier ones have
// committed.
func (b *rowBatch) wait(ctx context.Context) bool {
	if !b.committed() {
		select {
		case <-b.done:
		case <-ctx.Done():
		}
	}
	return b.committed()
}

// add queues rows, of which there must be at least one. It returns the batch that contains the last row.
func (q *rowQueue) add(rows ...coord.Row) (last *rowBatch) {
	q.mu.Lock()
	queued := len(q.batches)
	if queued > 1 {
		last = q.batches[queued-1]
	}
	for _, row := range rows {
		size := rowOverheadBytes + len(row.Key) + len(row.Value)
		if last == nil || last.sizeBytes+size > maxWriteBytes {
			last = &rowBatch{done: make(chan struct{})}
			q.batches = append(q.batches, last)
		}
		last.rows, last.sizeBytes = append(last.rows, row), last.sizeBytes+size
	}
	first := q.batches[0]
	q.mu.Unlock()
	if queued == 0 {
		q.submit(first)
	}
	return last
}

func (q *rowQueue) submit(b *rowBatch) {
	if q.failed.Load() || q.ctx.Err() != nil {
		q.finish(false)
		return
	}
	q.table.Write(b.rows, func(err error) { q.finish(err == nil) })
}

// finish ends the write in flight and starts the next.
func (q *rowQueue) finish(ok bool) {
	if !ok {
		q.failed.Store(true)
	}
	q.mu.Lock()
	b, rest := q.batches[0], q.batches[1:]
	q.batches, b.rows = rest, nil
	q.mu.Unlock()
	b.succeeded.Store(ok)
	close(b.done)
	if len(rest) > 0 {
		q.submit(rest[0])
	}
}
