package container

import "time"

// TimerHeap is a min-heap of values by deadline. Timers cannot be cancelled: an obsolete entry stays until it is due.
type TimerHeap[T any] Heap[timerEntry[T]]

type timerEntry[T any] struct {
	at    time.Duration
	value T
}

func (a timerEntry[T]) Before(o timerEntry[T]) bool { return a.at < o.at }
func (timerEntry[T]) Moved(int)                     {}

// Add sets a timer for value.
func (a *TimerHeap[T]) Add(at time.Duration, value T) {
	(*Heap[timerEntry[T]])(a).Push(timerEntry[T]{at, value})
}

// PopDue removes and returns the earliest value if its deadline has passed.
func (a *TimerHeap[T]) PopDue(now time.Duration) (value T, ok bool) {
	s := *a
	if len(s) == 0 || s[0].at > now {
		return value, false
	}
	return (*Heap[timerEntry[T]])(a).Pop().value, true
}

// NextDeadline returns the earliest deadline, or 0 if the heap is empty.
func (a TimerHeap[T]) NextDeadline() time.Duration {
	if len(a) == 0 {
		return 0
	}
	return a[0].at
}

// EarlierDeadline returns the earlier of two times, where 0 means none.
func EarlierDeadline(a, b time.Duration) time.Duration {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}
