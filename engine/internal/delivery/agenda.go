package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// agenda is a binary heap of things that are due at a time, the earliest first. What does not matter any more stays until
// its time has come.
type agenda[T any] container.Heap[appointment[T]]

type appointment[T any] struct {
	at   time.Duration
	what T
}

func (a appointment[T]) Before(o appointment[T]) bool { return a.at < o.at }
func (appointment[T]) Moved(int)                      {}

func (a *agenda[T]) add(at time.Duration, what T) {
	(*container.Heap[appointment[T]])(a).Push(appointment[T]{at, what})
}

// due takes out the first thing if its time has come.
func (a *agenda[T]) due(now time.Duration) (what T, ok bool) {
	s := *a
	if len(s) == 0 || s[0].at > now {
		return what, false
	}
	return (*container.Heap[appointment[T]])(a).Pop().what, true
}

// next is when the first thing is due, 0 if there is none.
func (a agenda[T]) next() time.Duration {
	if len(a) == 0 {
		return 0
	}
	return a[0].at
}
