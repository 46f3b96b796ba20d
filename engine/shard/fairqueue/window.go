package fairqueue

import (
	"cmp"
	"time"
)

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
	// longerPathRateRatio is the part of its peak to which the commit rate must fall before a longer round trip counts
	// as a longer path.
	longerPathRateRatio = 0.75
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
	path           pathEstimator
}

// pathEstimator estimates the round trip of an empty network path. The measured round trips cannot be taken as they
// are. On a full link they include the wait behind the window's own bytes, so the window would keep growing.
type pathEstimator struct {
	roundTrip time.Duration // 0 while unknown
	// peakRate is the highest commit rate of any period since roundTrip last rose, in bytes per second.
	peakRate float64

	// These fields describe the current period, which has roundTripSampleCount intervals.
	shortestSample time.Duration
	sampleCount    int
	bytes          int64
	duration       time.Duration
}

// add records an interval. A shorter round trip counts at once. A longer one counts at the end of a period if the rate
// has fallen, which a queue does not cause, or if fewer than smallQueueBytes were in flight.
func (p *pathEstimator) add(sample time.Duration, bytes int64, interval time.Duration, smallQueueBytes int64) {
	if sample == 0 {
		return
	}
	p.roundTrip = min(cmp.Or(p.roundTrip, sample), sample)
	p.shortestSample = min(cmp.Or(p.shortestSample, sample), sample)
	p.sampleCount++
	p.bytes += bytes
	p.duration += interval
	if p.sampleCount < roundTripSampleCount {
		return
	}
	rate := float64(p.bytes) / p.duration.Seconds()
	hasSlowed := rate < longerPathRateRatio*p.peakRate && p.shortestSample > 2*p.roundTrip
	if hasSlowed || rate*p.shortestSample.Seconds() < float64(smallQueueBytes) {
		*p = pathEstimator{roundTrip: p.shortestSample, peakRate: rate}
	} else {
		*p = pathEstimator{roundTrip: p.roundTrip, peakRate: max(p.peakRate, rate)}
	}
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
	w.path.add(roundTrip, w.committedBytes, now-w.intervalStart, w.diskAllowanceBytes/4)
	bytesPerSecond := float64(w.committedBytes) / (now - w.intervalStart).Seconds()
	w.networkAllowanceBytes = int64(roundTripBytesFactor * bytesPerSecond * w.path.roundTrip.Seconds())
	w.committedBytes, w.intervalStart = 0, now
}
