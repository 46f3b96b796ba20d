package shard

import (
	"sync/atomic"
	"time"
)

// An inline write blocks a thread that also feeds other shards, so their work waits in its sockets. Load does not end
// that by itself, because shards that run inline stay asleep. The types here move writes to the shards' own threads
// when that is faster.

const (
	// An inline turn that begins within backToBack of the end of the previous one has probably waited for it.
	backToBack = 25 * time.Microsecond
	// wakeCost is about what an inline write saves.
	wakeCost = 25 * time.Microsecond
	// collisionWindow is about how many writes the average delay covers.
	collisionWindow = 16
)

// contention estimates how long an inline write delays other shards on average. A write that overlaps another shard's,
// or has queued behind it, counts with half of its duration. Overlaps show while the shards write on their own threads,
// so it never has to try inline writes to find out.
//
// The shards share it. Concurrent updates may lose a sample, which does no harm.
type contention struct {
	shard, ended atomic.Int64 // of the latest write
	delay        atomic.Int64
	// high: the delay has exceeded wakeCost, and has not fallen to half of that since.
	high atomic.Bool
}

// add takes a finished write, or the inline turn that made it. It reports whether that began before the previous one
// was out of the way.
func (c *contention) add(shard int, began, ended time.Duration, inline bool) (collided bool) {
	gap := began - time.Duration(c.ended.Swap(int64(ended)))
	collided = gap < 0 || inline && gap < backToBack
	sample := time.Duration(0)
	if other := c.shard.Swap(int64(shard)) != int64(shard); other && collided {
		sample = min(ended-began, slowWrite) / 2
	}
	delay := time.Duration(c.delay.Load())
	delay += (sample - delay) / collisionWindow
	c.delay.Store(int64(delay))
	if high := c.high.Load(); high && delay < wakeCost/2 || !high && delay > wakeCost {
		c.high.Store(!high)
	}
	return collided
}

const (
	// After backlogStreak inline writes in a row that had to wait, a follower writes on its own thread until
	// backlogWrites in a row had only one round.
	backlogStreak = 8
	backlogWrites = 32
)

// socketBacklog notices that a follower writes more slowly than its leader. Inline, each round that queues in the
// socket takes a flush of its own, and the queue grows. On the shard's thread they share one.
type socketBacklog struct {
	streak int
	left   int // writes until inline execution resumes
}

func (b *socketBacklog) exists() bool { return b.left > 0 }

func (b *socketBacklog) addInline(waited bool) {
	if b.streak++; !waited {
		b.streak = 0
	} else if b.streak == backlogStreak {
		b.streak, b.left = 0, backlogWrites
	}
}

// addOwn takes a write of the shard's thread, which may have had several rounds.
func (b *socketBacklog) addOwn(several bool) {
	switch {
	case b.left == 0:
	case several:
		b.left = backlogWrites
	default:
		b.left--
	}
}
