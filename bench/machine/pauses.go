package machine

import "slices"

// explainedShare is the part of a measured p99 that the pauses must account for to count as its explanation. It is
// well below 1, because the probe misses the start of each pause, and the broker has a queue to clear after it.
const explainedShare = 0.5

// Pauses are the times during which the machine did not run a thread that was due, although no other was in its way.
type Pauses struct {
	// Seconds is how long the probe watched.
	Seconds float64
	// Lengths are in microseconds.
	Lengths []float64 `json:",omitempty"`
}

// LostPercent returns the pauses' share of the time.
func (p *Pauses) LostPercent() float64 {
	if p.Seconds == 0 {
		return 0
	}
	var lost float64
	for _, length := range p.Lengths {
		lost += length
	}
	return 100 * lost / (p.Seconds * 1e6)
}

// idealP99 returns the p99, in microseconds, of a server that takes no time and gets messages at a fixed rate on this
// machine. A message that is due during a pause waits for its end, so it waits longer than x if it is due in the first
// length-x of it. The p99 is the x for which those parts add up to a hundredth of the time.
func (p *Pauses) idealP99() (x float64) {
	longestFirst := slices.Sorted(slices.Values(p.Lengths))
	slices.Reverse(longestFirst)
	excess := -p.Seconds * 1e6 / 100
	for i, length := range longestFirst {
		// This solves for x as if only the pauses so far were longer than it. A wrong guess gives a smaller x.
		excess += length
		x = max(x, excess/float64(i+1))
	}
	return x
}

// Explain reports whether the pauses can explain a p99 in microseconds. It is the one rule for all systems.
func (p *Pauses) Explain(p99 float64) bool {
	return p99 > 0 && p.idealP99() >= explainedShare*p99
}
