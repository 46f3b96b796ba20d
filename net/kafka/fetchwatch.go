package kafka

import (
	"maps"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/budget"
)

// watchTimeout is how long a watch waits before it has to be renewed.
const watchTimeout = 5 * time.Second

// logOffsets is what a Fetch response says about the ends of a partition.
type logOffsets struct{ highWatermark, lastStable, logStart int64 }

func offsetsIn(out *kmsg.FetchResponseTopicPartition) logOffsets {
	return logOffsets{out.HighWatermark, out.LastStableOffset, out.LogStartOffset}
}

func (o logOffsets) bounds() engine.ReadBounds {
	return engine.ReadBounds{Oldest: uint64(o.logStart + 1), Stable: uint64(o.lastStable), End: uint64(o.highWatermark)}
}

// partitionWatch is a read that waits in the engine until any of a partition's log offsets changes. The watch is called
// armed while it waits, and the logOffsets that it holds are then still current.
type partitionWatch struct {
	read engine.Read
	wake chan struct{}
	// account is charged watchBytes while the watch is armed, which can outlast its connection.
	account *budget.Account
	// These fields hold the consumer's position, its isolation level and the partition's offsets from when the watch
	// was armed.
	fromSequence     uint64
	readsUncommitted bool
	logOffsets

	// armed is set while the read waits in the engine. refused is set if the engine failed the last read.
	armed, refused atomic.Bool
}

// ReadDone implements engine.ReadSink.
func (w *partitionWatch) ReadDone(r *engine.Read) {
	w.account.Release(watchBytes)
	w.refused.Store(r.Code != 0)
	w.armed.Store(false)
	signal(w.wake)
}

// isArmed reports whether w waits in the engine. w may be nil.
func (w *partitionWatch) isArmed() bool { return w != nil && w.armed.Load() }

// coversRead reports whether w is armed and will fire no later than when r has something to read. w may be nil.
func (w *partitionWatch) coversRead(r *engine.Read) bool {
	return w.isArmed() && w.fromSequence <= r.From && w.readsUncommitted == r.Uncommitted
}

// watchSet has the watches of one connection. They outlast requests, so an idle partition costs the engine nothing
// however often the consumer asks about it.
type watchSet struct {
	byPartition map[partitionKey]*partitionWatch
	// wake is signaled when any of the watches fires, times out or is refused.
	wake chan struct{}
}

// armedWatchFor returns the watch that is waiting at exactly p's position, or nil.
func (s *watchSet) armedWatchFor(p *partitionFetch) *partitionWatch {
	if w := s.byPartition[p.key()]; w.coversRead(&p.read) && w.fromSequence == p.read.From {
		return w
	}
	return nil
}

// arm makes sure that a watch is waiting for changes of p's partition, and returns how long the Fetch may sleep. That
// is short if there is no watch: because the engine refused the previous one, or because the budget for waiting is
// full. The next call then tries again.
func (s *watchSet) arm(c *conn, p *partitionFetch) (maxSleep time.Duration) {
	if p.watch == nil {
		p.watch = s.byPartition[p.key()]
	}
	w, account := p.watch, c.accounts[forWaiting]
	switch {
	case w.coversRead(&p.read):
		return maxFetchWait
	case w != nil && !w.isArmed() && w.refused.Swap(false):
		return fetchPollInterval
	case !account.TryTake(watchBytes):
		account.Budget().Share().NoteShortage()
		p.watch = nil // an older watch may be armed at another position
		return crowdedFetchWait
	case w == nil || w.isArmed():
		w = &partitionWatch{wake: s.wake, account: account}
		s.byPartition[p.key()], p.watch = w, w
	}
	w.fromSequence, w.readsUncommitted, w.logOffsets = p.read.From, p.read.Uncommitted, offsetsIn(p.result)
	w.read = engine.Read{
		Topic: p.read.Topic, Partition: p.read.Partition, From: w.fromSequence, Wait: watchTimeout,
		Watch:       new(w.bounds()),
		Uncommitted: w.readsUncommitted, Follower: p.read.Follower, Sink: w,
	}
	w.armed.Store(true)
	c.ensureIngress().Read(&w.read)
	return maxFetchWait
}

// watchIdlePartitions sets a watch on each partition of a response that had nothing to read. A consumer with a backlog
// in another partition never waits, so it would otherwise get no watches, and each of its requests would read all idle
// partitions.
func (s *watchSet) watchIdlePartitions(c *conn, parts []partitionFetch) {
	for i := range parts {
		if p := &parts[i]; p.isIdle() {
			s.arm(c, p)
		}
	}
	c.flushIngress()
}

// prune drops the watches that are not armed, if the set has more than twice as many watches as the consumer has
// partitions.
func (s *watchSet) prune(partitions int) {
	if len(s.byPartition) > 2*partitions {
		maps.DeleteFunc(s.byPartition, func(_ partitionKey, w *partitionWatch) bool { return !w.armed.Load() })
	}
}
