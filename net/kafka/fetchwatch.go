package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
)

// logOffsets is what a Fetch response says about the ends of a partition.
type logOffsets struct{ highWatermark, lastStable, logStart int64 }

func offsetsIn(out *kmsg.FetchResponseTopicPartition) logOffsets {
	return logOffsets{out.HighWatermark, out.LastStableOffset, out.LogStartOffset}
}

func (o logOffsets) copyTo(out *kmsg.FetchResponseTopicPartition) {
	out.HighWatermark, out.LastStableOffset, out.LogStartOffset = o.highWatermark, o.lastStable, o.logStart
}

func (o logOffsets) bounds() engine.ReadBounds {
	return engine.ReadBounds{Oldest: uint64(o.logStart + 1), Stable: uint64(o.lastStable), End: uint64(o.highWatermark)}
}

// watchSet has the watches that one connection has joined. They outlast requests, so an idle partition costs the engine
// nothing however often the consumer asks about it.
type watchSet struct {
	byPartition map[partitionKey]*partitionWatch // a value may be nil
	// memory is charged watchEntryBytes for each entry of byPartition.
	memory reservation
	// wake is signaled when any of the watches ends.
	wake chan struct{}
}

// armedWatchAt returns the watch that is waiting at exactly the given position, or nil.
func (s *watchSet) armedWatchAt(key partitionKey, from uint64, uncommitted bool) *partitionWatch {
	if w := s.byPartition[key]; w.isArmed() && w.Target.From == from && w.Target.Uncommitted == uncommitted {
		return w
	}
	return nil
}

// arm sets p.watch to a watch of p's position and offsets, and returns how long the Fetch may sleep. That is short if
// there is no watch: because the engine refused the previous one, or because the budget for waiting is full. The next
// call then tries again.
func (s *watchSet) arm(c *conn, p *partitionFetch) (maxSleep time.Duration, lacksMemory bool) {
	r := &p.read
	target := engine.WatchTarget{
		Incarnation: r.Topic.Incarnation, TopicID: r.Topic.ID, Partition: r.Partition, From: r.From,
		Uncommitted: r.Uncommitted, Follower: r.Follower, Bounds: offsetsIn(p.result).bounds(),
	}
	p.watch = s.byPartition[p.key()]
	if p.watch.hasOutcome(engine.WatchFailed) {
		s.byPartition[p.key()], p.watch = nil, nil
		return fetchPollInterval, false
	}
	if !p.watch.isArmed() || p.watch.Target != target {
		p.watch = s.join(c, target)
	}
	if p.watch == nil {
		return crowdedFetchWait, true
	}
	return maxFetchWait, false
}

// join returns a watch of target, or nil if the budget for waiting is full. Other connections may rely on that watch at
// once, so the caller must call flushIngress before it blocks.
func (s *watchSet) join(c *conn, target engine.WatchTarget) *partitionWatch {
	key := partitionKey{target.Incarnation, target.TopicID, target.Partition}
	if _, known := s.byPartition[key]; !known && !s.memory.resize((len(s.byPartition)+1)*watchEntryBytes) {
		return nil
	}
	w, isNew := c.s.watches.join(c.View.Engine, target, s.wake, s.memory.account)
	s.byPartition[key] = w
	if isNew {
		c.ensureIngress().Watch(&w.Watch, watchTimeout)
	}
	return w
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

// watchDrainedPartitions sets a watch on each partition that a response has read to its end, if its Fetch had to wait.
// That consumer is faster than the producers, so its next Fetch would read those partitions only to find them empty. It
// is called once the response is written.
func (s *watchSet) watchDrainedPartitions(c *conn, response *responseBuilder) {
	if !response.hasWaited {
		return
	}
	for i := range response.partitionFetches {
		if p := &response.partitionFetches[i]; p.hasRecords() && p.atEnd && p.bytesLeft > 0 {
			s.arm(c, p)
		}
	}
	c.flushIngress()
}

// prune drops the watches that are not armed, if the set has more than twice as many watches as the consumer has
// partitions, and that frees half of it.
func (s *watchSet) prune(partitions int) {
	if len(s.byPartition) <= 2*partitions {
		return
	}
	armedCount := 0
	for _, w := range s.byPartition {
		if w.isArmed() {
			armedCount++
		}
	}
	if 2*armedCount > len(s.byPartition) {
		return
	}
	armed := make(map[partitionKey]*partitionWatch, armedCount) // deleting from a map does not shrink it
	for key, w := range s.byPartition {
		if w.isArmed() {
			armed[key] = w
		}
	}
	s.byPartition = armed
	s.memory.resize(len(armed) * watchEntryBytes)
}
