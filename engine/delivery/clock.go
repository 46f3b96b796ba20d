package delivery

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// These constants limit how much time may pass between two turns of a loop.
const (
	// MaxSleep is the longest that a loop or the coordinator sleeps while it has a timer pending.
	MaxSleep = time.Second
	// maxTurnLateness is how much the gap between two turns may exceed MaxSleep. A longer gap means that the process or
	// the whole machine was suspended.
	maxTurnLateness = time.Second
)

// Clock is the lease clock: the time base of leases, sessions and retries, shared by the loops and the coordinator. It
// stops while commits are temporarily impossible (State.FrozenReason) or the process is suspended, since consumers
// cannot reach the broker then. Any goroutine may use it.
type Clock struct {
	Monotonic func() time.Duration
	WallMs    func() uint64
	// AgeReferenceFunc returns the time, in Unix milliseconds, that counts as "now" when the age of data is measured.
	// Its parameter is how long the data is retained; see coord.Options.AgingMs. If the function is nil,
	// ages are measured against WallMs.
	AgeReferenceFunc func(kept time.Duration) uint64
	Logger           *slog.Logger
	// FollowWallClockJumps keeps delayed messages due at their time of day when the wall clock jumps; see
	// coord.Options.FollowClockSteps.
	FollowWallClockJumps bool

	readPromiseCount       atomic.Int32 // the number of goroutines that will call Read again within MaxSleep
	mu                     sync.Mutex
	monotonicNow, leaseNow time.Duration
	frozen                 bool
	// recentlyStoppedUntil is the monotonic time until which recentlyStopped reports true.
	recentlyStoppedUntil time.Duration
}

// Read returns the monotonic time, the time on the lease clock, and the wall clock in Unix milliseconds.
func (c *Clock) Read() (real, now time.Duration, wallMs uint64) {
	c.mu.Lock()
	real = c.Monotonic()
	step, lost := real-c.monotonicNow, time.Duration(0)
	// Treat a long gap as a suspension of the process, provided that some goroutine had promised to read the clock
	// sooner.
	if step > MaxSleep+maxTurnLateness && c.readPromiseCount.Load() > 0 {
		lost = step - MaxSleep
	}
	if !c.frozen {
		c.leaseNow += step - lost
	}
	if c.frozen || lost > 0 {
		c.recentlyStoppedUntil = real + maxTurnLateness
	}
	c.monotonicNow, now = real, c.leaseNow
	c.mu.Unlock()
	if lost > 0 {
		c.Logger.Warn("the process was paused; lease, session and retry timers were extended",
			logevent.ProcessPaused.Attr(), "time", lost)
	}
	return real, now, c.WallMs()
}

// AgeReferenceMs returns the time that counts as "now" when the age of data is measured. It is never later than wallMs,
// the wall clock. keptMs is how long the data is retained.
func (c *Clock) AgeReferenceMs(wallMs, keptMs uint64) uint64 {
	if c.AgeReferenceFunc == nil {
		return wallMs
	}
	return min(wallMs, c.AgeReferenceFunc(time.Duration(keptMs)*time.Millisecond))
}

// PromiseNextRead records whether the caller will call Read again within MaxSleep. Read needs to know this to tell a
// suspended process from an idle one. The parameter will is the new promise. The parameter promised points to the
// caller's previous promise, and is updated.
func (c *Clock) PromiseNextRead(promised *bool, will bool) {
	switch {
	case will && !*promised:
		c.readPromiseCount.Add(1)
	case !will && *promised:
		c.readPromiseCount.Add(-1)
	}
	*promised = will
}

// recentlyStopped reports whether the clock is stopped, or was so recently that the broker may still be discovering
// connections that closed in the meantime.
func (c *Clock) recentlyStopped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.frozen || c.monotonicNow < c.recentlyStoppedUntil
}

// setFrozen stops or restarts the clock. If it restarts without consumers, as after the first commit of a new broker,
// no closed connection is left to discover, and recentlyStopped ends at once.
func (c *Clock) setFrozen(frozen, hasConsumers bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.frozen && !frozen && !hasConsumers {
		c.recentlyStoppedUntil = 0
	}
	c.frozen = frozen
}
