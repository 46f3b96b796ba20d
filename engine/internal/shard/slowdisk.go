package shard

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// slowFlush is the duration above which a write makes the disk count as slow.
	slowFlush = 20 * time.Millisecond
	// The disk then stays slow until a fast write ends at least slowFor after the last slow one. An isolated stall is
	// forgiven sooner, after forgivenAfter fast writes, so that a pause of the host costs little.
	slowFor       = 10 * time.Second
	forgivenAfter = 100
)

// slowDisk tracks whether the journals' writes are slow. No turn runs inline then, and a leader neither blocks in
// its writes nor waits for them before the next round. The shards share it, because they usually share the disk and
// would otherwise each block once.
type slowDisk struct {
	on atomic.Bool

	mu       sync.Mutex
	last     time.Duration // when the last slow write ended, or 0
	repeated bool          // another one preceded it within slowFor
	fast     int           // writes since
}

// add takes a finished write.
func (d *slowDisk) add(began, ended time.Duration) {
	slow := ended-began > slowFlush
	if !slow && !d.on.Load() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if slow {
		if began >= d.last { // overlapping writes saw the same stall
			d.repeated = d.last != 0 && began-d.last < slowFor
		}
		d.last, d.fast = max(d.last, ended), 0
		d.on.Store(true)
		return
	}
	if d.fast++; ended-d.last >= slowFor || !d.repeated && d.fast >= forgivenAfter {
		d.on.Store(false)
	}
}
