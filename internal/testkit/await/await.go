// Package await lets tests wait for a condition. Every wait has the same limit, and reports the last state it saw.
package await

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Limit is how long a test waits for something that should happen. It only ends a test that would otherwise hang, so
// it is far above what a busy machine needs. Check real deadlines on a simulated clock or by the order of events.
const Limit = 3 * time.Minute

// The pause between attempts is a fraction of the time waited, so short waits end quickly and long ones use little CPU.
const (
	pauseDivisor = 8
	minPause     = 2 * time.Millisecond
	maxPause     = 250 * time.Millisecond
)

// ErrLimit is in the error of a wait that reached Limit.
var ErrLimit = fmt.Errorf("timed out after %v", Limit)

var errFalse = errors.New("the condition is false")

// T is the part of testing.TB that this package uses.
type T interface {
	Helper()
	Fatal(args ...any)
}

type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// Permanent marks an error that waiting cannot fix, such as a crashed broker. It ends the wait at once.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanent{err}
}

// Poll calls check until it returns nil or a Permanent error, ctx ends, or Limit passes. An error from check describes
// the current state, and Poll's error wraps the last one. what completes the phrase "waiting until".
func Poll(ctx context.Context, what string, check func() error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, Limit, ErrLimit)
	defer cancel()
	for start := time.Now(); ; {
		err := check()
		if err == nil {
			return nil
		}
		if errors.As(err, new(permanent)) {
			return fmt.Errorf("waiting until %s: %w", what, err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting until %s: %w; last state: %w", what, context.Cause(ctx), err)
		case <-time.After(min(minPause+time.Since(start)/pauseDivisor, maxPause)):
		}
	}
}

// Until is Poll for a test, which it fails if the wait does. It also works in cleanup functions.
func Until(t T, what string, check func() error) {
	t.Helper()
	if err := Poll(context.Background(), what, check); err != nil {
		t.Fatal(err)
	}
}

// Equal waits until get returns want.
func Equal[V comparable](t T, what string, want V, get func() V) {
	t.Helper()
	Until(t, what, func() error {
		if got := get(); got != want {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

// True waits for a condition that has no state to report. Prefer Until or Equal where there is one.
func True(t T, what string, done func() bool) {
	t.Helper()
	Until(t, what, func() error {
		if !done() {
			return errFalse
		}
		return nil
	})
}
