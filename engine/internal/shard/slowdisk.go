package shard

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wal"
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

// earlyAcks holds followers' acknowledgements until the leader's own write ends, for at most slowFlush from its start.
// That is what a blocking write does, but bounded. Readers see a message only after the leader's flush, so without it,
// one stall of a healthy disk would let many OKs overtake their messages.
type earlyAcks struct {
	frames []*peerFrame
	write  time.Duration // when the awaited write began
}

// hold takes pf if it has to wait. writing is when the oldest write at the disk began, or 0.
func (a *earlyAcks) hold(pf *peerFrame, writing time.Duration) bool {
	if len(a.frames) == 0 {
		if writing == 0 || pf.arrived >= writing+slowFlush {
			return false
		}
		a.write = writing
	}
	a.frames = append(a.frames, pf)
	return true
}

// deadline returns when the frames are released at the latest, or wal.Never.
func (a *earlyAcks) deadline() time.Duration {
	if len(a.frames) == 0 {
		return wal.Never
	}
	return a.write + slowFlush
}

// release returns the frames if they need not wait any longer. The slice is valid until the next hold.
func (a *earlyAcks) release(now func() time.Duration, writing time.Duration) (frames []*peerFrame) {
	if len(a.frames) > 0 && (writing != a.write || now() >= a.deadline()) {
		frames, a.frames = a.frames, a.frames[:0]
	}
	return frames
}
