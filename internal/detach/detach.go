// Package detach puts a deadline on calls that cannot be interrupted, such as one that may write to a hung disk.
package detach

import (
	"context"
	"sync"
)

// MaxCalls bounds the calls of one Group that have not returned. Further ones wait for a slot until their context ends.
const MaxCalls = 256

// Group bounds the goroutines that a blocked callee can hold. Its zero value is ready.
type Group struct {
	once  sync.Once
	slots chan struct{}
}

// Call runs f on another goroutine and returns its result, or the context's error if that ends first. f then runs on,
// and if it succeeds, its value goes to discard, which may be nil.
func Call[T any](ctx context.Context, g *Group, f func() (T, error), discard func(T)) (none T, err error) {
	if err := ctx.Err(); err != nil {
		return none, err
	}
	g.once.Do(func() { g.slots = make(chan struct{}, MaxCalls) })
	select {
	case g.slots <- struct{}{}:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	type result struct {
		value T
		err   error
	}
	done := make(chan result) // unbuffered, so that exactly one side ends up with the value
	go func() {
		defer func() { <-g.slots }()
		value, err := f()
		select {
		case done <- result{value, err}:
		case <-ctx.Done():
			if err == nil && discard != nil {
				discard(value)
			}
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
