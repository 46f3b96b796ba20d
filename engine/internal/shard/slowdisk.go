package shard

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// slowFlushThreshold is the duration above which a write makes the disk count as slow.
	slowFlushThreshold = 20 * time.Millisecond
	// The disk counts as slow until a fast write ends at least slowDiskRecoveryDelay after the last slow write. After a
	// single slow write, the disk also recovers once the number of fast writes reaches fastWriteCountToRecover, so that
	// a brief pause of the host costs little.
	slowDiskRecoveryDelay   = 10 * time.Second
	fastWriteCountToRecover = 100
)

// slowDiskDetector tracks whether the journals' writes are slow. While they are, no turn runs inline, and a leader
// seals the next round without waiting for its own write. All shards share one detector, because they usually share the
// disk. With separate detectors, each shard would have to block once to find out.
type slowDiskDetector struct {
	isSlow atomic.Bool

	mu                    sync.Mutex
	lastSlowWriteEndedAt  time.Duration // when the last slow write ended, or 0
	hadRepeatedSlowWrites bool          // the last two slow writes were within slowDiskRecoveryDelay
	fastWriteCount        int           // fast writes since the last slow one
}

// recordWrite records a finished write.
func (d *slowDiskDetector) recordWrite(began, ended time.Duration) {
	slow := ended-began > slowFlushThreshold
	if !slow && !d.isSlow.Load() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if slow {
		if began >= d.lastSlowWriteEndedAt { // a write that overlaps the last slow one is not a new stall
			d.hadRepeatedSlowWrites = d.lastSlowWriteEndedAt != 0 &&
				began-d.lastSlowWriteEndedAt < slowDiskRecoveryDelay
		}
		d.lastSlowWriteEndedAt, d.fastWriteCount = max(d.lastSlowWriteEndedAt, ended), 0
		d.isSlow.Store(true)
		return
	}
	d.fastWriteCount++
	if ended-d.lastSlowWriteEndedAt >= slowDiskRecoveryDelay ||
		(!d.hadRepeatedSlowWrites && d.fastWriteCount >= fastWriteCountToRecover) {
		d.isSlow.Store(false)
	}
}

// heldFollowerAcks delays followers' acknowledgements until the leader's own write ends, but for at most
// slowFlushThreshold from the start of that write. Readers see a message only after the leader has flushed it. Without
// the delay, one stall of a healthy disk would give producers many OKs for messages that are not readable yet. Blocking
// the shard during its write would prevent that too, but with no bound on the wait.
type heldFollowerAcks struct {
	frames       []*peerFrame
	writeBeganAt time.Duration // when the awaited write began
}

// maybeHold keeps pf if it has to wait, and reports whether it did. The parameter writing is the time at which the
// oldest unfinished write began, or 0.
func (a *heldFollowerAcks) maybeHold(pf *peerFrame, writing time.Duration) bool {
	if len(a.frames) == 0 {
		if writing == 0 || pf.arrivedAt >= writing+slowFlushThreshold {
			return false
		}
		a.writeBeganAt = writing
	}
	a.frames = append(a.frames, pf)
	return true
}

// deadline returns when the frames are released at the latest, or wal.Never.
func (a *heldFollowerAcks) deadline() time.Duration {
	if len(a.frames) == 0 {
		return wal.Never
	}
	return a.writeBeganAt + slowFlushThreshold
}

// takeReadyFrames removes and returns the frames if they need not wait any longer. The slice is valid until the next
// maybeHold.
func (a *heldFollowerAcks) takeReadyFrames(now func() time.Duration, writing time.Duration) (frames []*peerFrame) {
	if len(a.frames) > 0 && (writing != a.writeBeganAt || now() >= a.deadline()) {
		frames, a.frames = a.frames, a.frames[:0]
	}
	return frames
}
