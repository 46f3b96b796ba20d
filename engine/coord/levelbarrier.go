package coord

import (
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

var belowOldestLevelText = fmt.Sprintf("feature level %d is not committed yet: retry, and free disk space if this lasts",
	feature.Oldest)

// levelBarrier keeps a leader from writing until its metadata has reached feature.Oldest. Old data starts below that
// level, and so does a new metadata log. No other code therefore checks for the features up to that level.
//
// Normally no client notices the barrier, because the broker does not serve before the level is committed. If the
// journal has failed or is full, the broker serves anyway, so that its messages can be read. The coordinator is frozen
// until the level commits; see Coordinator.Freeze.
type levelBarrier struct {
	closed atomic.Bool
	// onChange is called after the barrier has closed or opened.
	onChange func()
	// commitExpected is set while waiters wait for the level.
	commitExpected bool
	waiters        []func()
}

// WhenReady calls ready once a leader's feature level is committed, or cannot be committed for now. It runs on the
// coordinator's goroutine. Any goroutine may call WhenReady.
func (c *Coordinator) WhenReady(ready func()) {
	c.mailbox.postFunc(func() { c.features.barrier.whenReady(ready) })
}

// BelowOldestLevel reports whether writes are refused because feature.Oldest is not committed yet. Any goroutine may
// call it.
func (c *Coordinator) BelowOldestLevel() bool { return c.features.barrier.closed.Load() }

// close closes the barrier. proposed says whether the level is on its way to the log.
func (b *levelBarrier) close(proposed bool) {
	if mutant.Is("serves-below-level") {
		return
	}
	b.commitExpected = proposed
	b.closed.Store(true)
	b.onChange()
}

// open is called when a feature level has been committed.
func (b *levelBarrier) open() {
	if b.closed.Swap(false) {
		b.onChange()
	}
	b.stopWaiting()
}

func (b *levelBarrier) whenReady(ready func()) {
	if b.commitExpected {
		b.waiters = append(b.waiters, ready)
	} else {
		ready()
	}
}

// stopWaiting releases the waiters, whether or not the barrier is open.
func (b *levelBarrier) stopWaiting() {
	waiters := b.waiters
	b.commitExpected, b.waiters = false, nil
	for _, ready := range waiters {
		ready()
	}
}

// frozenReason returns why the barrier freezes the coordinator, or "".
func (b *levelBarrier) frozenReason() string {
	if b.closed.Load() {
		return belowOldestLevelText
	}
	return ""
}
