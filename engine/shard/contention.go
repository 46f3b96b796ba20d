package shard

import (
	"sync/atomic"
	"time"
)

// An inline write is a journal write that an event loop makes on its own thread while the shard sleeps; see inline.go.
// It blocks that loop, so the requests for other shards wait in the loop's sockets. More load does not end inline
// writes by itself, because the shard stays asleep. The types in this file detect when it is faster to write on the
// shards' own threads.

const (
	// An inline turn that begins within backToBackWriteGap of the end of the previous one has probably waited for it.
	backToBackWriteGap = 25 * time.Microsecond
	// threadWakeupCost is the approximate cost of the thread wake-up that an inline write saves.
	threadWakeupCost = 25 * time.Microsecond
	// contentionWindowWriteCount is roughly the number of recent writes over which writeContention averages the delay.
	contentionWindowWriteCount = 16
)

// writeContention estimates how long an inline write delays other shards on average. A write that overlaps or has
// waited for another shard's write counts as a delay of half its duration. Any other write counts as no delay. Overlaps
// are also visible while the shards write on their own threads, so the estimate needs no trial inline writes.
//
// All shards share one writeContention. Concurrent updates may lose a sample, which does no harm.
type writeContention struct {
	lastWriteShard, lastWriteEndedNs atomic.Int64 // the shard and the end time of the latest write
	averageDelayNs                   atomic.Int64
	// exceedsWakeupCost is set when averageDelayNs exceeds threadWakeupCost, and cleared when it falls below half of
	// that.
	exceedsWakeupCost atomic.Bool
}

// recordWrite records a finished write. For an inline write, began and ended span the whole turn. The result is true if
// the write overlapped the previous one. For an inline write it is also true if the write began right after the
// previous one, and so probably waited for it.
func (c *writeContention) recordWrite(shard int, began, ended time.Duration, inline bool) (collided bool) {
	gap := began - time.Duration(c.lastWriteEndedNs.Swap(int64(ended)))
	collided = gap < 0 || (inline && gap < backToBackWriteGap)
	sample := time.Duration(0)
	if other := c.lastWriteShard.Swap(int64(shard)) != int64(shard); other && collided {
		sample = min(ended-began, slowInlineWriteThreshold) / 2
	}
	delay := time.Duration(c.averageDelayNs.Load())
	delay += (sample - delay) / contentionWindowWriteCount
	c.averageDelayNs.Store(int64(delay))
	if high := c.exceedsWakeupCost.Load(); (high && delay < threadWakeupCost/2) || (!high && delay > threadWakeupCost) {
		c.exceedsWakeupCost.Store(!high)
	}
	return collided
}

const (
	// After waitCountToSuspendInline consecutive inline writes that had to wait, a follower writes on the shard's
	// thread. It returns to inline writes after writeCountToResumeInline consecutive writes that each held only one
	// round.
	waitCountToSuspendInline = 8
	writeCountToResumeInline = 32
)

// followerBacklogDetector detects that a follower writes more slowly than its leader. When turns run inline, each round
// that queues in the socket needs a separate flush, so the queue grows. On the shard's thread, queued rounds share a
// flush.
type followerBacklogDetector struct {
	waitedWriteStreak     int
	writeCountUntilInline int // writes until inline execution resumes
}

func (b *followerBacklogDetector) inlineSuspended() bool { return b.writeCountUntilInline > 0 }

func (b *followerBacklogDetector) addInlineWrite(waited bool) {
	b.waitedWriteStreak++
	if !waited {
		b.waitedWriteStreak = 0
	} else if b.waitedWriteStreak == waitCountToSuspendInline {
		b.waitedWriteStreak, b.writeCountUntilInline = 0, writeCountToResumeInline
	}
}

// addShardThreadWrite records a write by the shard's thread. The parameter several is true if the write held more than
// one round.
func (b *followerBacklogDetector) addShardThreadWrite(several bool) {
	switch {
	case b.writeCountUntilInline == 0:
	case several:
		b.writeCountUntilInline = writeCountToResumeInline
	default:
		b.writeCountUntilInline--
	}
}
