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
	// The disk then counts as slow until a fast write ends at least slowDiskRecoveryDelay after the last slow one.
	// After an isolated stall, fastWritesToRecover fast writes are enough, so that a pause of the host costs little.
	slowDiskRecoveryDelay = 10 * time.Second
	fastWritesToRecover   = 100
)

// slowDiskDetector tracks whether the journals' writes are slow. No turn runs inline then, and a leader neither blocks
// in its writes nor waits for them before the next round. The shards share it, because they usually share the disk and
// would otherwise each block once.
type slowDiskDetector struct {
	active atomic.Bool

	mu                    sync.Mutex
	lastSlowWriteEndedAt  time.Duration // when the last slow write ended, or 0
	hadRepeatedSlowWrites bool          // another one preceded it within slowDiskRecoveryDelay
	fastWritesSinceSlow   int           // fast writes since the last slow one
}

// recordWrite records a finished write.
func (d *slowDiskDetector) recordWrite(began, ended time.Duration) {
	slow := ended-began > slowFlushThreshold
	if !slow && !d.active.Load() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if slow {
		if began >= d.lastSlowWriteEndedAt { // overlapping writes saw the same stall
			d.hadRepeatedSlowWrites = d.lastSlowWriteEndedAt != 0 && began-d.lastSlowWriteEndedAt < slowDiskRecoveryDelay
		}
		d.lastSlowWriteEndedAt, d.fastWritesSinceSlow = max(d.lastSlowWriteEndedAt, ended), 0
		d.active.Store(true)
		return
	}
	d.fastWritesSinceSlow++
	if ended-d.lastSlowWriteEndedAt >= slowDiskRecoveryDelay || (!d.hadRepeatedSlowWrites && d.fastWritesSinceSlow >= fastWritesToRecover) {
		d.active.Store(false)
	}
}

// heldFollowerAcks holds followers' acknowledgements until the leader's own write ends, for at most slowFlushThreshold
// from its start. A blocking write has the same effect, but without the bound. Readers see a message only after the
// leader's flush, so without this delay one stall of a healthy disk would let producers get many OKs before their
// messages are readable.
type heldFollowerAcks struct {
	frames     []*peerFrame
	writeBegan time.Duration // when the awaited write began
}

// maybeHold keeps pf if it has to wait, and reports whether it did. writing is when the oldest unfinished write began,
// or 0.
func (a *heldFollowerAcks) maybeHold(pf *peerFrame, writing time.Duration) bool {
	if len(a.frames) == 0 {
		if writing == 0 || pf.arrivedAt >= writing+slowFlushThreshold {
			return false
		}
		a.writeBegan = writing
	}
	a.frames = append(a.frames, pf)
	return true
}

// deadline returns when the frames are released at the latest, or wal.Never.
func (a *heldFollowerAcks) deadline() time.Duration {
	if len(a.frames) == 0 {
		return wal.Never
	}
	return a.writeBegan + slowFlushThreshold
}

// release returns the frames if they need not wait any longer. The slice is valid until the next maybeHold.
func (a *heldFollowerAcks) release(now func() time.Duration, writing time.Duration) (frames []*peerFrame) {
	if len(a.frames) > 0 && (writing != a.writeBegan || now() >= a.deadline()) {
		frames, a.frames = a.frames, a.frames[:0]
	}
	return frames
}
