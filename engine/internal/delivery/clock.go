package delivery

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// Bounds of the time between two turns.
const (
	// MaxRest is how long a loop or the coordinator sleeps while something is due later.
	MaxRest = time.Second
	// maxLate is how much longer it may take. Beyond that the process did not run: it, or the whole machine, was stopped.
	maxLate = time.Second
)

// Clock is the time of leases, sessions and retries, shared by the loops and the coordinator. It leaves out the time in which nothing could
// be committed or the process did not run, since consumers could not be heard then. Any goroutine may use it.
type Clock struct {
	Monotonic func() time.Duration
	WallMs    func() uint64
	// AgeLag is coord.Options.AgeLag. nil means no lag.
	AgeLag func(kept time.Duration) time.Duration
	Logger *slog.Logger

	resting   atomic.Int32 // the readers that will read again within MaxRest
	mu        sync.Mutex
	real, now time.Duration
	frozen    bool
	// blindUntil is the monotonic time until which stoodStill reports true.
	blindUntil time.Duration
}

// Read returns the monotonic time, the clock's own time and the wall clock in Unix milliseconds.
func (c *Clock) Read() (real, now time.Duration, wallMs uint64) {
	c.mu.Lock()
	real = c.Monotonic()
	step, lost := real-c.real, time.Duration(0)
	if step > MaxRest+maxLate && c.resting.Load() > 0 {
		lost = step - MaxRest
	}
	if !c.frozen {
		c.now += step - lost
	}
	if c.frozen || lost > 0 {
		c.blindUntil = real + maxLate
	}
	c.real, now = real, c.now
	c.mu.Unlock()
	if lost > 0 {
		c.Logger.Warn("the process was paused; lease, session and retry timers were extended", logevent.ProcessPaused.Attr(), "time", lost)
	}
	return real, now, c.WallMs()
}

// AgingMs returns the time that ages data at wallMs, if the data is kept for keptMs.
func (c *Clock) AgingMs(wallMs, keptMs uint64) uint64 {
	if c.AgeLag == nil {
		return wallMs
	}
	lag := c.AgeLag(time.Duration(keptMs) * time.Millisecond)
	return wallMs - min(uint64(lag.Milliseconds()), wallMs)
}

// Rest records whether a reader will read again within MaxRest. promised is that reader's own record of it.
func (c *Clock) Rest(promised *bool, will bool) {
	switch {
	case will && !*promised:
		c.resting.Add(1)
	case !will && *promised:
		c.resting.Add(-1)
	}
	*promised = will
}

// stoodStill reports whether the clock stands still, or did so recently that the broker may still be learning what
// happened meanwhile.
func (c *Clock) stoodStill() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.frozen || c.real < c.blindUntil
}

func (c *Clock) freeze(frozen bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = frozen
}
