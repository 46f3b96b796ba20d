package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
)

// chunkIdleTime is how long a reader may leave its chunks unused before it has to give them up when memory is short. It
// is less than noMemoryRetryDelay, so a read that has failed finds the memory free when it is repeated.
const chunkIdleTime = 10 * time.Millisecond

// chunkReclaimer takes the chunks that were read from disk away from the readers of a loop that are not using them.
// Those readers read the data again later.
type chunkReclaimer struct {
	loop   *Loop
	queued atomic.Bool // releaseExcessLater has posted a call that has not run yet
}

// isOverLimit reports whether the loop's readers hold more than their part of the memory for reading ahead.
func (x *chunkReclaimer) isOverLimit() bool {
	return x.loop.diskReads.PrefetchedBytes() > x.loop.diskReads.PrefetchLimit
}

// releaseExcessLater makes the loop release its unused chunks if it is over its limit. Any goroutine may call it.
func (x *chunkReclaimer) releaseExcessLater() {
	if x.queued.Swap(true) {
		return
	}
	x.loop.Do(func() {
		x.queued.Store(false)
		if x.isOverLimit() {
			x.releaseUnused()
		}
	})
}

// releaseUnused releases the chunks of all stalled readers, and reports whether there were any.
func (x *chunkReclaimer) releaseUnused() bool {
	before := x.loop.diskReads.PrefetchedBytes()
	if before == 0 {
		return false
	}
	for _, parts := range x.loop.parts {
		for _, p := range parts {
			if p == nil {
				continue
			}
			for _, rd := range p.readers {
				if rd.reads == nil {
					continue
				}
				rd.reads.prefetcher.ReleaseKept(logread.AllSequences)
				if x.isStalled(rd) {
					rd.reads.prefetcher.ReleaseBefore(logread.AllSequences)
					rd.reads.prefetcher.ReleaseRetryChunk()
				}
			}
		}
	}
	return x.loop.diskReads.PrefetchedBytes() < before
}

// isStalled reports whether a reader's consumer can take nothing now, or the reader has not used its chunks for a
// while. A reader that only waits for its consumer's turn is not stalled, or it might lose every chunk before using it.
func (x *chunkReclaimer) isStalled(rd *groupReader) (stalled bool) {
	idle := x.loop.monotonicNow-rd.reads.chunkUsedAt >= chunkIdleTime
	rd.withOwnerLocked(func() {
		switch con := rd.owner; {
		case con == nil:
			stalled = idle
		case rd.creditWaitIndex != 0, !con.acceptsMessages(), con.credit.availableMessages == 0:
			stalled = true
		default:
			stalled = idle && !(rd.inReadyList && con.inSendQueue)
		}
	})
	return stalled
}
