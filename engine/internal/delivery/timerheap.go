package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// timerHeap is a min-heap of values by deadline. Timers cannot be cancelled: an obsolete entry stays until it is due.
type timerHeap[T any] container.Heap[timerEntry[T]]

type timerEntry[T any] struct {
	at    time.Duration
	value T
}

func (a timerEntry[T]) Before(o timerEntry[T]) bool { return a.at < o.at }
func (timerEntry[T]) Moved(int)                     {}

func (a *timerHeap[T]) add(at time.Duration, value T) {
	(*container.Heap[timerEntry[T]])(a).Push(timerEntry[T]{at, value})
}

// popDue removes and returns the earliest value if its deadline has passed.
func (a *timerHeap[T]) popDue(now time.Duration) (value T, ok bool) {
	s := *a
	if len(s) == 0 || s[0].at > now {
		return value, false
	}
	return (*container.Heap[timerEntry[T]])(a).Pop().value, true
}

// nextDeadline returns the earliest deadline, or 0 if the heap is empty.
func (a timerHeap[T]) nextDeadline() time.Duration {
	if len(a) == 0 {
		return 0
	}
	return a[0].at
}
