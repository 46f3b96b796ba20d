package kafka

import (
	"maps"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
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

// watch waits in the engine for any change of a partition's offsets. While it is armed, they are still current.
type watch struct {
	read engine.Read
	wake chan struct{}
	// These are as of when it was armed.
	from        uint64
	uncommitted bool
	logOffsets

	armed, refused atomic.Bool
}

// ReadDone implements engine.ReadSink.
func (w *watch) ReadDone(r *engine.Read) {
	w.refused.Store(r.Code != 0)
	w.armed.Store(false)
	signal(w.wake)
}

// coversRead reports whether w, which may be nil, is armed and will signal by the time r has something to read.
func (w *watch) coversRead(r *engine.Read) bool {
	return w != nil && w.armed.Load() && w.from <= r.From && w.uncommitted == r.Uncommitted
}

// watchSet has the watches of one connection. They outlast requests, so an idle partition costs the engine nothing
// however often the consumer asks about it.
type watchSet struct {
	byPartition map[partitionKey]*watch
	// wake is signaled when any of them ends.
	wake chan struct{}
}

// armedAt returns the armed watch at exactly p's position, or nil.
func (s *watchSet) armedAt(p *fetchPart) *watch {
	if w := s.byPartition[p.key()]; w.coversRead(&p.read) && w.from == p.read.From {
		return w
	}
	return nil
}

// arm makes sure that p has a watch. It returns false, once, after the engine has refused one.
func (s *watchSet) arm(c *conn, p *fetchPart) bool {
	if p.watch == nil {
		p.watch = s.byPartition[p.key()]
	}
	w := p.watch
	switch {
	case w.coversRead(&p.read):
		return true
	case w == nil || w.armed.Load():
		w = &watch{wake: s.wake}
		s.byPartition[p.key()], p.watch = w, w
	case w.refused.Swap(false):
		return false
	}
	w.from, w.uncommitted, w.logOffsets = p.read.From, p.read.Uncommitted, offsetsIn(p.out)
	w.read = engine.Read{
		Topic: p.read.Topic, Partition: p.read.Partition, From: w.from, Wait: watchTimeout, Watch: new(w.bounds()),
		Uncommitted: w.uncommitted, Follower: p.read.Follower, Sink: w,
	}
	w.armed.Store(true)
	c.ensureIngress().Read(&w.read)
	return true
}

// armIdle leaves a watch on the partitions of a response that had nothing to read. A consumer with a backlog elsewhere
// never waits, and each of its requests would otherwise read them all.
func (s *watchSet) armIdle(c *conn, parts []fetchPart) {
	for i := range parts {
		if p := &parts[i]; p.isIdle() {
			s.arm(c, p)
		}
	}
	c.flushIngress()
}

// prune forgets the watches that have ended, if there are far more than the consumer has partitions.
func (s *watchSet) prune(partitions int) {
	if len(s.byPartition) > 2*partitions {
		maps.DeleteFunc(s.byPartition, func(_ partitionKey, w *watch) bool { return !w.armed.Load() })
	}
}
