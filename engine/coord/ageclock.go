package coord

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// AgeClock gives the time by which messages age, for a coordinator that reads the wall clock directly. Messages that
// are kept for a day ignore each forward step of that clock for a day. An engine sets Options.AgeLag instead.
type AgeClock struct {
	now  func() time.Duration
	wall func() uint64

	mu     sync.Mutex
	offset time.Duration // the wall clock minus the monotonic one, at the last reading
	steps  wallclock.Steps
}

// NewAgeClock returns a clock that reads now, a monotonic time, and wall, Unix milliseconds. Any goroutine may call them.
func NewAgeClock(now func() time.Duration, wall func() uint64) *AgeClock {
	return &AgeClock{now: now, wall: wall, offset: time.Duration(wall())*time.Millisecond - now()}
}

// Ms returns the time in Unix milliseconds that ages messages which are kept for so long. Any goroutine may call it.
func (a *AgeClock) Ms(kept time.Duration) uint64 { return before(a.wall(), a.lag(kept)) }

func (a *AgeClock) lag(kept time.Duration) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.now()
	offset := time.Duration(a.wall())*time.Millisecond - now
	if step := offset - a.offset; step.Abs() > wallclock.Tolerance {
		a.steps = a.steps.With(now, step)
	}
	a.offset = offset
	return a.steps.Within(now, kept)
}

// agingMs returns the time in Unix milliseconds that ages data which is kept for keptMs.
func (o *Options) agingMs(keptMs uint64) uint64 {
	// The time is read first, so that a step in between counts as lag.
	return before(o.WallMs(), o.AgeLag(time.Duration(keptMs)*time.Millisecond))
}

func before(ms uint64, d time.Duration) uint64 { return ms - min(uint64(d.Milliseconds()), ms) }
