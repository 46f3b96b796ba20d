package ledger

import "time"

// FollowClockStep keeps deferred messages due at their time of day when the wall clock has stepped. After a backward
// step none waits longer than its delay, as after Restore. Leases and retries are durations, and are unaffected.
func (b *Book) FollowClockStep(step, now time.Duration, fx *Effects) {
	switch {
	case !b.timesAreMonotonic: // the entries still hold wall-clock times
	case step > 0:
		b.LeftOut(step)
	default:
		for _, c := range b.Cursors() {
			c.retries.postponeDeferred(-step, now+b.lagBehindRealTime)
			b.markReadyIfRetryDue(c, now, fx)
		}
	}
}

// postponeDeferred makes each deferred message due later, but at most its delay after realNow.
func (r *retryQueues) postponeDeferred(by, realNow time.Duration) {
	r.deferredHeap = r.deferredHeap[:0]
	for pos, left := r.openSet.head, r.openSet.countByState[deferred]; left > 0; pos++ {
		e := r.openSet.at(pos)
		if e.state != deferred {
			continue
		}
		left--
		e.dueAt = roundUpDeadline(min(e.dueAt+by, realNow+time.Duration(e.delayMs)*time.Millisecond))
		r.deferredHeap.Push(retryItem{e.dueAt, e.seq})
	}
}
