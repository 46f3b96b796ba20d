// Package runloop holds what the engine's loops have in common. A loop owns a disk device and an inbox and works in
// turns, either on a dedicated thread or, in a simulation, on the simulator's thread.
package runloop

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/pprof"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// Env provides a loop's logger, clocks and disk, real or simulated. Any goroutine may call its functions.
type Env struct {
	Log *slog.Logger
	// Now is a monotonic clock. WallMs is the wall clock in Unix milliseconds.
	Now    func() time.Duration
	WallMs func() uint64
	// OpenDevice opens a device for the calling goroutine.
	OpenDevice func() (Device, error)
	// Simulated is set in a simulation. The loops then have no goroutines, and their owner runs their turns.
	Simulated bool
}

// TimeoutUntil returns the time left until the deadline next, for use as a timeout. If next is wal.Never, the result is
// negative, which means no timeout.
func (e *Env) TimeoutUntil(next time.Duration) time.Duration {
	if next == wal.Never {
		return -1
	}
	return max(next-e.Now(), 0)
}

// DedicateThread locks the calling goroutine to its thread, and labels it with role for profiles. It is for goroutines
// that sleep in the kernel or own an I/O ring.
func DedicateThread(role string) {
	runtime.LockOSThread()
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("role", role)))
}

// AwaitShutdown waits until a loop closes the channel done, or ctx ends. The parameter what names the loop in the
// error.
func AwaitShutdown(ctx context.Context, done <-chan struct{}, what string) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("closing: %s did not finish in time: %w (acknowledged data is safe in the journal)", what,
			ctx.Err())
	}
}
