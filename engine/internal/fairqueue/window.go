package fairqueue

import "time"

const (
	// windowInterval is how often a Window is resized.
	windowInterval = 100 * time.Millisecond
	// roundTripSamples is over how many intervals a Window takes the shortest round trip. Longer ones include waits for
	// the CPU or in the network's queues, which a larger window would only lengthen.
	roundTripSamples = 30
	// windowGain lets a window that limits the rate grow with each interval.
	windowGain = 2
)

// Window limits a leader's uncommitted bytes. Rounds commit in order, so a light publish waits for all that was sealed
// before it. The limit is enough to keep the disks and the network busy: a little more than one round, plus twice the
// bytes that commit during one network round trip.
type Window struct {
	diskBytes, networkBytes int64
	// committedBytes have committed since intervalStart.
	committedBytes int64
	intervalStart  time.Duration
	roundTrips     [roundTripSamples]time.Duration // 0 where unknown
	intervals      uint
}

// NewWindow returns a window for rounds of up to roundBytes.
func NewWindow(roundBytes int) Window { return Window{diskBytes: int64(roundBytes + roundBytes/8)} }

// Limit returns the uncommitted bytes at which busy topics pause.
func (w *Window) Limit() int64 { return w.diskBytes + w.networkBytes }

// Committed counts a committed round, and reports whether Resize is due.
func (w *Window) Committed(now time.Duration, bytes int) (resize bool) {
	w.committedBytes += int64(bytes)
	return now-w.intervalStart >= windowInterval
}

// Resize ends an interval. roundTrip is the latest one to the follower that completes the quorum, or 0 if unknown.
func (w *Window) Resize(now, roundTrip time.Duration) {
	w.roundTrips[w.intervals%roundTripSamples] = roundTrip
	w.intervals++
	for _, earlier := range w.roundTrips {
		if earlier > 0 && (roundTrip == 0 || earlier < roundTrip) {
			roundTrip = earlier
		}
	}
	bytesPerSecond := float64(w.committedBytes) / (now - w.intervalStart).Seconds()
	w.networkBytes = int64(windowGain * bytesPerSecond * roundTrip.Seconds())
	w.committedBytes, w.intervalStart = 0, now
}
