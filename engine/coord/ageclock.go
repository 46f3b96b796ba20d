package coord

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// AgeClock gives the time by which messages age, for a coordinator that reads the wall clock directly. Messages that
// are kept for a day ignore each forward step of that clock for a day. An engine sets Options.AgingMs instead.
type AgeClock struct {
	now    func() time.Duration
	wallMs func() uint64

	mu     sync.Mutex
	offset time.Duration // the wall clock minus the monotonic one, at the last reading
	steps  wallclock.Steps
}

// NewAgeClock returns a clock that reads now, a monotonic time, and wall, Unix milliseconds. Any goroutine may call
// them.
func NewAgeClock(now func() time.Duration, wall func() uint64) *AgeClock {
	return &AgeClock{now: now, wallMs: wall, offset: time.Duration(wall())*time.Millisecond - now()}
}

// Ms returns the current time in Unix milliseconds, without the clock's forward steps during the last period of length
// kept. Any goroutine may call it.
func (a *AgeClock) Ms(kept time.Duration) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	now, wall := a.now(), time.Duration(a.wallMs())*time.Millisecond
	if step := wall - now - a.offset; step.Abs() > wallclock.Tolerance {
		a.steps = a.steps.With(now, step)
	}
	a.offset = wall - now
	return uint64(max((wall - a.steps.Within(now, kept)).Milliseconds(), 0))
}
