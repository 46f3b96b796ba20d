// Package runloop holds what the engine's loops have in common. A loop owns a disk device and an inbox and works in
// turns, either on a dedicated thread or stepped by a simulation.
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
	// Stepped is set in a simulation. The loops then have no goroutines, and their owner runs their turns.
	Stepped bool
}

// Until returns how long to sleep before the instant next. It is negative, for no limit, if next is wal.Never.
func (e *Env) Until(next time.Duration) time.Duration {
	if next == wal.Never {
		return -1
	}
	return max(next-e.Now(), 0)
}

// Dedicate locks the calling goroutine to its thread, and labels it with role for profiles. It is for goroutines that
// sleep in the kernel or own an I/O ring.
func Dedicate(role string) {
	runtime.LockOSThread()
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("role", role)))
}

// Await waits, during a shutdown, for a loop to close done.
func Await(ctx context.Context, done <-chan struct{}, what string) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("closing: %s did not finish in time: %w (acknowledged data is safe in the journal)", what,
			ctx.Err())
	}
}
