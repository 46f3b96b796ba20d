package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

const (
	// maxClockReadDuration is the longest that reading both clocks may take for their difference to be trusted.
	maxClockReadDuration = time.Millisecond
	// maxClockReadRetries is how often the clocks are read again after a reading took longer than maxClockReadDuration.
	maxClockReadRetries = 5
)

// clockJumpDetector detects jumps of the wall clock relative to the monotonic clock. Suspending the machine also counts
// as a jump, because the monotonic clock stops meanwhile.
type clockJumpDetector struct {
	// wallClockOffset is the wall clock minus the monotonic clock, as of the last jump. It is 0 before the first
	// reading.
	wallClockOffset time.Duration
}

// readAndDetectJump reads the clocks into t, and returns how far the wall clock has jumped since the last call. The
// result is always 0 unless Clock.FollowWallClockJumps is set.
func (s *clockJumpDetector) readAndDetectJump(c *Clock, t *turnTime) (step time.Duration) {
	for retries := 0; ; retries++ {
		t.monotonicNow, t.leaseNow, t.wallMs = c.Read()
		step = time.Duration(t.wallMs)*time.Millisecond - t.monotonicNow - s.wallClockOffset
		if !c.FollowWallClockJumps || step.Abs() <= maxClockJitter || mutant.Is("delay-ignores-step") {
			return 0
		}
		// Accept the jump if the clocks were read quickly enough, and otherwise read them again. A thread that was
		// descheduled between the two readings sees a jump that did not happen.
		if c.Monotonic()-t.monotonicNow <= maxClockReadDuration || retries == maxClockReadRetries {
			break
		}
	}
	first := s.wallClockOffset == 0
	s.wallClockOffset += step
	if first {
		return 0
	}
	return step
}
