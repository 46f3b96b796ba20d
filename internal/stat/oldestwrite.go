package stat

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// maxPollDelay is how late a poll may be in a process that runs. A later one means that the process was paused.
const maxPollDelay = 20 * time.Millisecond

// OldestWrite says how long a shard's oldest unfinished journal write has taken, without pauses of the process. A write
// may have finished unnoticed during a pause, so that time says nothing about the disk.
//
// The journal only stores when the write began, and may then block in it. A pause shows as a late Poll. If nobody
// polls, all time counts. Any goroutine may use an OldestWrite.
type OldestWrite struct {
	since atomic.Int64

	mu  sync.Mutex
	now func() time.Duration
	// polledAt is the time of the last poll, and polledAge its result.
	polledAt, polledAge time.Duration
	// The most frequent caller of Poll returns at due, after interval. Both are 0 until one has promised that.
	due, interval time.Duration
}

// Reset prepares the record for a new journal, whose times come from the clock now.
func (w *OldestWrite) Reset(now func() time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since.Store(0)
	w.now, w.polledAt, w.polledAge, w.due, w.interval = now, 0, 0, 0, 0
}

// Set records when the oldest unfinished write began, or 0 if there is none. A nil OldestWrite ignores it.
func (w *OldestWrite) Set(since time.Duration) {
	if w != nil {
		w.since.Store(int64(since))
	}
}

// ID identifies the write. It is 0 if there is none.
func (w *OldestWrite) ID() int64 { return w.since.Load() }

// Age returns how long the write has taken, or 0 if there is none.
func (w *OldestWrite) Age() time.Duration { return w.Poll(0) }

// Poll returns the same as Age. Unless interval is 0, the caller promises to poll again within that time.
func (w *OldestWrite) Poll(interval time.Duration) (age time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.now == nil {
		return 0 // the shard has no journal yet
	}
	since, now := time.Duration(w.since.Load()), w.now()
	if since != 0 {
		age = now - max(w.polledAt, since)
		if w.due != 0 && now > w.due+maxPollDelay && !mutant.Is("pause-counts-as-stall") {
			// It is unknown when the pause began. A little counts, so that writes also age in a throttled process.
			age = min(age, maxPollDelay)
		}
		// At the last poll this write was the oldest one, was younger than that one, or had not begun.
		age += min(w.polledAge, max(w.polledAt-since, 0))
	}
	w.polledAt, w.polledAge = now, age
	if interval != 0 && (interval <= w.interval || now >= w.due) {
		w.due, w.interval = now+interval, interval
	}
	return age
}
