package wallclock

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

const (
	// MaxCorrection is the most that the forward steps of one Grace may total for a standalone broker to follow them at
	// once. Older steps do not count, because the broker would have adopted them by now in any case.
	MaxCorrection = 24 * time.Hour
	// maxBootClockLead is how much longer a stop may be by the boot clock than by the wall clock before a standalone
	// broker doubts the boot clock.
	maxBootClockLead = time.Minute
)

// NewStandalone is New for a broker that is configured without peers. No other clock will ever confirm its time, and
// most forward steps are corrections, such as NTP's after a virtual machine was paused. So it follows them, up to
// MaxCorrection. Data still does not age by a step, and is never older than the host's clock says.
func NewStandalone(source Source, bootID string, last *Record) *Clock {
	c := &Clock{source: source, bootID: bootID, standalone: true}
	c.begin(last)
	return c
}

// correctionLimit returns the largest forward step that would be followed at once.
func (c *Clock) correctionLimit(now time.Duration) time.Duration {
	if !c.standalone || mutant.Is("correction-ignored") {
		return 0
	}
	// Tolerance covers the error of measuring a step of exactly MaxCorrection.
	return MaxCorrection + Tolerance - c.corrections.Within(now, Grace)
}

// followCorrection applies rule 5. It leaves every other step to rule 4.
func (c *Clock) followCorrection(now, host time.Duration) {
	switch step := host - c.offset; {
	case step < -Tolerance:
	case c.guessed:
		// The host has learned the time after its boot, and the stop may have had any length. Messages were stamped
		// early meanwhile, so even a short one counts as a step.
		c.guessed = false
		c.moveTo(now, host)
	case step > Tolerance && step <= c.correctionLimit(now):
		c.corrections = c.corrections.With(now, step)
		if mutant.Is("correction-ages-data") {
			c.offset = host
		}
		c.moveTo(now, host)
	}
}

// doubtsBootClock reports whether to treat a restart as a reboot although the boot id is the same, given the length of
// the stop by both clocks. A sandbox or a restored snapshot can keep the id and move the boot clock. If both lengths
// are possible, the shorter is the safer error.
func (c *Clock) doubtsBootClock(byBootClock, byWallClock time.Duration) bool {
	return c.standalone && byWallClock >= -Tolerance && byBootClock-byWallClock > maxBootClockLead &&
		!mutant.Is("boot-clock-trusted")
}

// Accept adopts the host's clock without waiting for Grace, and returns the step, which is 0 if the clocks agree. Data
// does not age by it. A dry run changes nothing. The broker must have no peers, which would undo the step.
func (c *Clock) Accept(dryRun bool) (step time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, wall := c.source()
	host := wall - now
	step = host - c.offset
	if step.Abs() <= Tolerance {
		return 0
	}
	if !dryRun {
		c.confirmedAt, c.corrections = never, Steps{}
		c.moveTo(now, host)
		c.decide(now, host)
	}
	return step
}
