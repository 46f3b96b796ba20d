package ledger

import "time"

// FollowClockStep adjusts the deferred messages after the wall clock has jumped by step, so that each stays due at the
// same wall-clock time. After a backward step, no message waits longer than its original delay. Leases and retries are
// durations, so they are unaffected.
func (b *Book) FollowClockStep(step, now time.Duration, fx *Effects) {
	switch {
	case !b.replayFinished: // Restore has not run, so due times are still wall-clock times
	case step > 0:
		b.LeftOut(step)
	default:
		for _, c := range b.Cursors() {
			c.retries.postponeDeferred(-step, now+b.lagBehindRealTime)
			b.markReadyIfRetryDue(c, now, fx)
		}
	}
}

// postponeDeferred makes each deferred message due later. by is the duration to add. No message is postponed beyond
// realNow plus its original delay.
func (r *retryQueues) postponeDeferred(by, realNow time.Duration) {
	r.deferredHeap = r.deferredHeap[:0]
	for pos, left := r.openSet.head, r.openSet.countByState[deferred]; left > 0; pos++ {
		e := r.openSet.entryAt(pos)
		if e.state != deferred {
			continue
		}
		left--
		e.dueAt = roundUpDeadline(min(e.dueAt+by, realNow+time.Duration(e.delayMs)*time.Millisecond))
		r.ensureHeaps().deferredHeap.Push(retryItem{e.dueAt, e.seq})
	}
}
