package enginetest

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
)

// SimClock is a simulated clock that keeps its time across restarts.
type SimClock struct{ Elapsed time.Duration }

func (c *SimClock) Now() time.Duration { return c.Elapsed }

func (c *SimClock) WallMs() uint64 { return uint64(1_800_000_000_000 + c.Elapsed.Milliseconds()) }

// shiftedClock runs at real speed with its wall time shifted.
type shiftedClock struct {
	start time.Time
	shift time.Duration
}

func ClockAhead(shift time.Duration) engine.Clock {
	return shiftedClock{time.Now().Add(-time.Hour), shift}
}

func (c shiftedClock) Now() time.Duration { return time.Since(c.start) }

func (c shiftedClock) WallMs() uint64 { return uint64(time.Now().Add(c.shift).UnixMilli()) }

// WrongClock is a host's clock that a test can step.
type WrongClock struct{ shift atomic.Int64 }

var processStart = time.Now().Add(-time.Hour)

func (c *WrongClock) Set(shift time.Duration) { c.shift.Store(int64(shift)) }

func (c *WrongClock) Now() time.Duration { return time.Since(processStart) }

func (c *WrongClock) WallMs() uint64 {
	return uint64(time.Now().Add(time.Duration(c.shift.Load())).UnixMilli())
}
