package delivery

import "time"

const (
	// pauseCostFactor is how many times its length a pause between publishes takes from publishCadence.steadyTime. An
	// application that publishes only after it gets an ACK's confirmation causes such a pause whenever the ACK waits.
	// It therefore loses at most a tenth of its time.
	pauseCostFactor = 10
	// Publishes are steady once steadyTime has reached minSteadyTime. maxSteadyTime lets them stay so through a rare
	// pause.
	minSteadyTime = pauseCostFactor * maxLedgerWait
	maxSteadyTime = 3 * minSteadyTime
	// denseGap is the average time between publishes below which waiting for the next one takes about as long as a few
	// flushes.
	denseGap = 700 * time.Microsecond
	// maxSampledGap caps each gap that enters the average, so that one long pause does not dominate it.
	maxSampledGap = 4 * denseGap
)

// publishCadence predicts a journal's next round of publishes from the previous ones.
type publishCadence struct {
	lastAt, averageGap time.Duration
	// steadyTime grows with each gap that is shorter than maxLedgerWait, and shrinks with each longer one.
	steadyTime time.Duration
}

func newPublishCadence() publishCadence { return publishCadence{averageGap: maxSampledGap} }

func (c *publishCadence) note(now time.Duration) {
	gap := now - c.lastAt
	c.lastAt = now
	c.averageGap += (min(gap, maxSampledGap) - c.averageGap) / 8
	if gap < maxLedgerWait {
		c.steadyTime = min(c.steadyTime+gap, maxSteadyTime)
	} else {
		c.steadyTime = max(c.steadyTime-pauseCostFactor*min(gap, maxSteadyTime), 0)
	}
}

// isSteady reports whether a publish is likely within maxLedgerWait.
func (c *publishCadence) isSteady(now time.Duration) bool {
	return c.steadyTime >= minSteadyTime && now-c.lastAt < maxLedgerWait
}

// imminentBy returns the time by which the next publish is expected if publishes are dense, and otherwise noWait.
func (c *publishCadence) imminentBy(now time.Duration) time.Duration {
	if by := c.lastAt + 2*denseGap; c.averageGap < denseGap && now < by {
		return by
	}
	return noWait
}
