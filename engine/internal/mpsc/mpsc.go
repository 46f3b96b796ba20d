// Package mpsc is the inbox of a goroutine that owns state: many producers post, one consumer takes everything at once.
//
// This package is part of the broker and is not meant for applications, which use package client.
//
// The queue is a slice under a mutex that the consumer swaps for an empty one. The critical section is an append (a few
// nanoseconds), nothing is allocated in steady state, and a whole batch costs the consumer one lock. Producers post
// batches, not single messages.
package mpsc

import "sync"

// Queue is a multi-producer, single-consumer queue. Create it with New. Push may be called from any goroutine; Drain
// and Sleep only by the consumer.
type Queue[T any] struct {
	wake func()

	mu       sync.Mutex
	items    []T
	sleeping bool
	closed   bool
}

// New returns a queue. The queue calls the function wake to wake a sleeping consumer; see Sleep. That function is
// called without the queue's lock, and must not block.
func New[T any](wake func()) *Queue[T] { return &Queue[T]{wake: wake} }

// Push appends v and reports false if the queue is closed.
func (q *Queue[T]) Push(v T) bool {
	q.mu.Lock()
	if q.closed {
		q.mu.Unlock()
		return false
	}
	q.items = append(q.items, v)
	wake := q.sleeping
	q.sleeping = false
	q.mu.Unlock()
	if wake {
		q.wake()
	}
	return true
}

// PushQuietly is like Push, but does not wake the consumer. It is for items that can wait until Nudge or another event
// wakes the consumer.
func (q *Queue[T]) PushQuietly(v T) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.items = append(q.items, v)
	return true
}

// Offer is like PushQuietly, but also reports whether the consumer is asleep. If it is, the caller must either do the
// consumer's work itself or call Nudge.
func (q *Queue[T]) Offer(v T) (ok, asleep bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false, false
	}
	q.items = append(q.items, v)
	return true, q.sleeping
}

// Wake wakes the consumer if it sleeps, whether or not something is queued.
func (q *Queue[T]) Wake() {
	q.mu.Lock()
	wake := q.sleeping
	q.sleeping = false
	q.mu.Unlock()
	if wake {
		q.wake()
	}
}

// Nudge wakes the consumer if it is asleep and the queue is not empty.
func (q *Queue[T]) Nudge() {
	q.mu.Lock()
	wake := q.sleeping && len(q.items) > 0
	if wake {
		q.sleeping = false
	}
	q.mu.Unlock()
	if wake {
		q.wake()
	}
}

// Drain returns everything that is queued. The parameter spare is cleared and becomes the queue's new buffer, so pass
// the result of the previous Drain once its items are handled.
func (q *Queue[T]) Drain(spare []T) []T {
	clear(spare)
	q.mu.Lock()
	items := q.items
	q.items = spare[:0]
	q.mu.Unlock()
	return items
}

// Sleep announces that the consumer is about to block. If items are queued or the queue is closed, it returns false,
// and the consumer must not block. After it returns true, the next Push or Close calls the queue's wake function.
func (q *Queue[T]) Sleep() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) > 0 || q.closed {
		return false
	}
	q.sleeping = true
	return true
}

// Asleep reports whether the consumer has called Sleep and has not been woken since, and the queue is empty.
func (q *Queue[T]) Asleep() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.sleeping && len(q.items) == 0
}

// Awake cancels Sleep. The consumer calls it when it wakes for another reason.
func (q *Queue[T]) Awake() {
	q.mu.Lock()
	q.sleeping = false
	q.mu.Unlock()
}

// Empty reports whether nothing is queued.
func (q *Queue[T]) Empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items) == 0
}

// Close refuses further pushes and wakes the consumer. What is queued stays for a last Drain.
func (q *Queue[T]) Close() {
	q.mu.Lock()
	q.closed = true
	wake := q.sleeping
	q.sleeping = false
	q.mu.Unlock()
	if wake {
		q.wake()
	}
}

// Closed reports whether Close was called.
func (q *Queue[T]) Closed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}
