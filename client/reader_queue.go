package client

import (
	"context"
	"sync"

	"github.com/mortarmq/mortarmq/internal/container"
)

// cursorQueue holds the cursors that wait for their next request. Any goroutine may push, and one at a time takes.
type cursorQueue struct {
	mu      sync.Mutex
	cursors container.Deque[*readCursor]
	pushed  chan struct{} // of capacity 1
}

func (q *cursorQueue) push(c *readCursor) {
	q.mu.Lock()
	q.cursors.Push(c)
	q.mu.Unlock()
	select {
	case q.pushed <- struct{}{}:
	default:
	}
}

func (q *cursorQueue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.cursors.Len() == 0
}

// take waits for the oldest cursor. It returns nil when ctx ends.
func (q *cursorQueue) take(ctx context.Context) *readCursor {
	for q.empty() {
		select {
		case <-q.pushed:
		case <-ctx.Done():
			return nil
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.cursors.Take()
}
