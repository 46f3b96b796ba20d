package fairqueue

import "time"

const (
	// windowResizeInterval is how often a CommitWindow is resized.
	windowResizeInterval = 100 * time.Millisecond
	// roundTripSampleCount is the number of recent intervals from which a CommitWindow takes the shortest round trip.
	// Longer round trips include waits for the CPU or in network queues, and a larger window would only lengthen those
	// waits.
	roundTripSampleCount = 30
	// roundTripBytesFactor multiplies the bytes that commit during one round trip. It is above 1 so that a window that
	// is too small, and so limits the commit rate, grows with each interval.
	roundTripBytesFactor = 2
)

// CommitWindow limits a leader's uncommitted bytes. Rounds commit in order, so even a small publish waits for all bytes
// that were submitted before it. The limit is enough to keep the disks and the network busy: a little more than one
// round, plus twice the bytes that commit during one network round trip.
type CommitWindow struct {
	// The limit is the sum of these two: a little more than one round, and the part that depends on the round trip.
	diskAllowanceBytes, networkAllowanceBytes int64
	// committedBytes counts the bytes that have committed since intervalStart.
	committedBytes int64
	intervalStart  time.Duration
	roundTrips     [roundTripSampleCount]time.Duration // 0 where unknown
	intervalCount  uint
}

// NewCommitWindow returns a window for rounds of up to roundBytes.
func NewCommitWindow(roundBytes int) CommitWindow {
	return CommitWindow{diskAllowanceBytes: int64(roundBytes + roundBytes/8)}
}

// LimitBytes returns the uncommitted bytes at which busy topics pause.
func (w *CommitWindow) LimitBytes() int64 { return w.diskAllowanceBytes + w.networkAllowanceBytes }

// RecordCommit counts a committed round, and reports whether Resize is due.
func (w *CommitWindow) RecordCommit(now time.Duration, bytes int) (resize bool) {
	w.committedBytes += int64(bytes)
	return now-w.intervalStart >= windowResizeInterval
}

// Resize recomputes the limit from the commit rate of the current interval, and starts a new interval. roundTrip is the
// latest round-trip time to the follower that completes the quorum, or 0 if it is unknown.
func (w *CommitWindow) Resize(now, roundTrip time.Duration) {
	w.roundTrips[w.intervalCount%roundTripSampleCount] = roundTrip
	w.intervalCount++
	for _, earlier := range w.roundTrips {
		if earlier > 0 && (roundTrip == 0 || earlier < roundTrip) {
			roundTrip = earlier
		}
	}
	bytesPerSecond := float64(w.committedBytes) / (now - w.intervalStart).Seconds()
	w.networkAllowanceBytes = int64(roundTripBytesFactor * bytesPerSecond * roundTrip.Seconds())
	w.committedBytes, w.intervalStart = 0, now
}
