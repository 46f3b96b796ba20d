package stat

import (
	"sync"
	"sync/atomic"
	"time"
)

// WorkMark is the state of a node's background work at one moment. It has a byte for each kind, which counts how often
// that kind has reached or left the disk. The count is therefore odd while it is in flight.
type WorkMark uint64

func (m WorkMark) changes(w Work) uint8 { return uint8(m >> (8 * w)) }

func (m WorkMark) withChange(w Work) WorkMark {
	return m&^(0xff<<(8*w)) | WorkMark(m.changes(w)+1)<<(8*w)
}

// WorkActivity tells which kinds of background work have operations at the disk. It covers all shards of a node,
// because they usually share the disk. Its readers take no lock.
type WorkActivity struct {
	mark atomic.Uint64
	// beganAt is when each kind last reached the disk.
	beganAt [WorkLimit]atomic.Int64

	mu         sync.Mutex
	busyShards [WorkLimit]int
}

// update notes that the work that one shard has in flight has changed.
func (a *WorkActivity) update(now time.Duration, before, after WorkSet) {
	a.mu.Lock()
	defer a.mu.Unlock()
	mark := a.Mark()
	for _, w := range Works {
		switch {
		case after.Has(w) && !before.Has(w):
			a.busyShards[w]++
			if a.busyShards[w] == 1 {
				a.beganAt[w].Store(int64(now))
				mark = mark.withChange(w)
			}
		case before.Has(w) && !after.Has(w):
			a.busyShards[w]--
			if a.busyShards[w] == 0 {
				mark = mark.withChange(w)
			}
		}
	}
	a.mark.Store(uint64(mark))
}

// Mark returns the current state, for a later call of Since.
func (a *WorkActivity) Mark() WorkMark { return WorkMark(a.mark.Load()) }

// Since returns the work that was in flight at the mark, and the work that has begun since then but not after the time
// until.
func (a *WorkActivity) Since(mark WorkMark, until time.Duration) (set WorkSet) {
	current := a.Mark()
	for _, w := range Works {
		wasInFlight := mark.changes(w)%2 == 1
		if wasInFlight || (current.changes(w) != mark.changes(w) && time.Duration(a.beganAt[w].Load()) <= until) {
			set = set.With(w)
		}
	}
	return set
}

// FlushSamples has the durations of some of a shard's flushes, by the background work that they met.
type FlushSamples struct {
	All    Histogram
	During [WorkLimit]Histogram
}

// Add counts a flush that took d.
func (f *FlushSamples) Add(d time.Duration, met WorkSet) {
	f.All.Add(d, 1)
	for _, w := range Works {
		if met.Has(w) {
			f.During[w].Add(d, 1)
		}
	}
}
