package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

const (
	// maxReadingTime is how long reading the clocks may take for their difference to be exact.
	maxReadingTime = time.Millisecond
	// maxReadingRetries bounds the attempts to get such a reading.
	maxReadingRetries = 5
)

// stepDetector finds the steps of the wall clock against the monotonic clock. A suspend of the host is one too, because
// the monotonic clock stops for it.
type stepDetector struct {
	// offset is the wall clock minus the monotonic clock, as of the last step. It is 0 before the first reading.
	offset time.Duration
}

// read sets t from the clock, and returns the step since the last call. That is always 0 without Clock.FollowSteps.
func (s *stepDetector) read(c *Clock, t *turnTime) (step time.Duration) {
	for retries := 0; ; retries++ {
		t.monotonicNow, t.leaseNow, t.wallMs = c.Read()
		step = time.Duration(t.wallMs)*time.Millisecond - t.monotonicNow - s.offset
		if !c.FollowSteps || step.Abs() <= maxClockJitter || mutant.Is("delay-ignores-step") {
			return 0
		}
		// A thread that was descheduled between its readings of the two clocks sees a step that did not happen.
		if c.Monotonic()-t.monotonicNow <= maxReadingTime || retries == maxReadingRetries {
			break
		}
	}
	first := s.offset == 0
	s.offset += step
	if first {
		return 0
	}
	return step
}
