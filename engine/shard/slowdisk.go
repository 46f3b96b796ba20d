package shard

import (
	"sync"
	"sync/atomic"
	"time"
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

// slowDiskDetector tracks whether the journals' writes are slow. While they are, no other thread blocks in a shard's
// write. All shards share one detector, because they usually share the disk. With separate detectors, each shard would
// have to block once to find out.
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
