package gateway

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"time"
)

// LimitError refuses a call because its user has used up its share of a Budget.
type LimitError struct {
	User, Use string
	Limit     int
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("user %q has used its share of this node's %d MiB for %s: retry later, or use another node",
		e.User, e.Limit>>20, e.Use)
}

// Budget divides memory among users. A user may hold as much as it leaves free, so one alone gets about half.
type Budget struct {
	// Use says what the memory is for, and Limit is its size in bytes. Neither changes.
	Use   string
	Limit int

	mu      sync.Mutex
	used    int
	held    map[string]int
	waiting map[string]*list.List // of *waiter, by user
	refused uint64
	waited  time.Time // when somebody last began to wait
}

type waiter struct {
	bytes   int
	granted chan struct{}
}

// Stats returns the bytes in use and the number of refusals so far.
func (b *Budget) Stats() (used int, refused uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.refused
}

// contended reports whether somebody is waiting, or had to within d.
func (b *Budget) contended(d time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting) > 0 || time.Since(b.waited) < d
}

// Take takes n bytes now, or returns a *LimitError.
func (b *Budget) Take(user string, n int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.fits(user, n) {
		return b.refuse(user)
	}
	b.add(user, n)
	return nil
}

// Wait takes n bytes after the user's earlier waiters have got theirs. It returns a *LimitError if ctx ends first.
func (b *Budget) Wait(ctx context.Context, user string, n int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	line := b.waiting[user]
	if line == nil {
		if b.fits(user, n) {
			b.add(user, n)
			return nil
		}
		if line = list.New(); b.waiting == nil {
			b.waiting = map[string]*list.List{}
		}
		b.waiting[user] = line
	}
	w := &waiter{n, make(chan struct{})}
	b.waited = time.Now()
	place := line.PushBack(w)
	b.mu.Unlock()
	select {
	case <-w.granted:
	case <-ctx.Done():
	}
	b.mu.Lock()
	select {
	case <-w.granted:
		return nil
	default:
		line.Remove(place)
		b.grant()
		return b.refuse(user)
	}
}

// Add takes n bytes even beyond the limit, or returns them if n is negative.
func (b *Budget) Add(user string, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.add(user, n)
	if n < 0 {
		b.grant()
	}
}

func (b *Budget) fits(user string, n int) bool { return b.held[user]+n <= b.Limit-b.used }

func (b *Budget) add(user string, n int) {
	if b.held == nil {
		b.held = map[string]int{}
	}
	b.used += n
	b.held[user] += n
	if b.held[user] == 0 {
		delete(b.held, user)
	}
}

// refusal is refuse for a caller without the lock.
func (b *Budget) refusal(user string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.refuse(user)
}

func (b *Budget) refuse(user string) error {
	b.refused++
	return &LimitError{user, b.Use, b.Limit}
}

func (b *Budget) grant() {
	for user, line := range b.waiting {
		for line.Len() > 0 && b.fits(user, line.Front().Value.(*waiter).bytes) {
			w := line.Remove(line.Front()).(*waiter)
			b.add(user, w.bytes)
			close(w.granted)
		}
		if line.Len() == 0 {
			delete(b.waiting, user)
		}
	}
}
