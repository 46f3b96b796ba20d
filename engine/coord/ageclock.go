package coord

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/wallclock"
)

// AgeClock gives the time that is used to compute the age of messages. It keeps a forward jump of the wall clock from
// expiring messages early: for messages that are retained for a day, each jump is ignored for a day. It serves a
// coordinator that reads the wall clock directly. An engine sets Options.AgingMs instead.
type AgeClock struct {
	monotonicNow func() time.Duration
	wallMs       func() uint64

	mu         sync.Mutex
	wallOffset time.Duration // the wall clock minus the monotonic one, at the last reading
	clockJumps wallclock.Steps
}

// NewAgeClock returns a clock that reads two functions: now returns the monotonic time, and wall returns the Unix time
// in milliseconds. Both must be safe to call from any goroutine.
func NewAgeClock(now func() time.Duration, wall func() uint64) *AgeClock {
	return &AgeClock{monotonicNow: now, wallMs: wall, wallOffset: time.Duration(wall())*time.Millisecond - now()}
}

// Ms returns the current time in Unix milliseconds, for computing the age of data. The parameter kept is how long that
// data is retained. Forward jumps that the wall clock has made within that period are subtracted from the result. Any
// goroutine may call it.
func (a *AgeClock) Ms(kept time.Duration) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	now, wall := a.monotonicNow(), time.Duration(a.wallMs())*time.Millisecond
	if step := wall - now - a.wallOffset; step.Abs() > wallclock.Tolerance {
		a.clockJumps = a.clockJumps.With(now, step)
	}
	a.wallOffset = wall - now
	return uint64(max((wall - a.clockJumps.Within(now, kept)).Milliseconds(), 0))
}
