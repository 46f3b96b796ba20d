package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// waiters counts publishes and remembers when the oldest was read. All are timed as that one, so a round is recorded
// once, and the histograms are upper bounds.
type waiters struct {
	count uint32
	read  time.Duration
}

func (w *waiters) add(read time.Duration) {
	if w.count == 0 || read < w.read {
		w.read = read
	}
	w.count++
}

// roundTimes is the timing of one round.
type roundTimes struct {
	// local and quorum are the publishes that still wait for the round's flush and for its commit.
	local, quorum waiters
	publishes     uint32 // at the seal
	sealed        time.Duration
	flush         time.Duration // how long it took, or 0 until then
}

// refused forgets the waiting publishes, which will get no OK.
func (r *roundTimes) refused() { r.local, r.quorum = waiters{}, waiters{} }

// publishTimer records how long a shard's publishes take, and in which stage.
type publishTimer struct {
	now   func() time.Duration
	stats *stat.ShardLatency
	// The OKs of these publishes are about to be handed to their connections.
	memory  waiters
	durable []durableWaiters
}

// durableWaiters are publishes that became as durable as they asked for, at a given time.
type durableWaiters struct {
	waiters
	at     time.Duration
	stages [stat.Stages]time.Duration
}

func newPublishTimer(now func() time.Duration, stats *stat.ShardLatency) publishTimer {
	stats.Flushing.Store(0) // an earlier engine's write may have failed
	return publishTimer{now: now, stats: stats}
}

// appended adds a publish to the gathering round r.
func (t *publishTimer) appended(r *roundTimes, read time.Duration, durability protocol.Durability) {
	switch durability {
	case protocol.DurabilityMemory:
		t.memory.add(read)
	case protocol.DurabilityLocal:
		r.local.add(read)
	default:
		r.quorum.add(read)
	}
}

// sealed returns the times of the gathering round r, which is on its way to the disk from now on.
func (t *publishTimer) sealed(r roundTimes) roundTimes {
	r.sealed, r.publishes = t.now(), r.local.count+r.quorum.count
	t.stats.Flushing.CompareAndSwap(0, int64(r.sealed))
	return r
}

// flushed notes that r is on this node's disk.
func (t *publishTimer) flushed(r *roundTimes) {
	now := t.now()
	r.flush = now - r.sealed
	t.stats.Flushing.Store(0)
	t.stats.Flush.Add(r.flush, 1)
	t.stats.Stages[stat.StageFlush].Add(r.flush, r.publishes)
	if r.local.count+r.quorum.count == 0 { // no response will report it
		t.stats.Check(&stat.SlowCommit{Took: r.flush, Stages: [stat.Stages]time.Duration{stat.StageFlush: r.flush}})
	}
}

// releasedLocal notes that the publishes with local durability get their OKs ahead of r's commit.
func (t *publishTimer) releasedLocal(r *roundTimes) { t.release(r, &r.local, r.sealed+r.flush, 0) }

// committed notes that r is committed. In a cluster that may precede the local flush.
func (t *publishTimer) committed(r *roundTimes) {
	waiting := r.local.count + r.quorum.count
	if waiting == 0 {
		return
	}
	now := t.now()
	t.stats.Stages[stat.StageQuorum].Add(now-r.sealed, waiting)
	t.release(r, &r.local, now, now-r.sealed)
	t.release(r, &r.quorum, now, now-r.sealed)
}

func (t *publishTimer) release(r *roundTimes, w *waiters, now, quorum time.Duration) {
	if w.count == 0 {
		return
	}
	t.durable = append(t.durable, durableWaiters{*w, now, [stat.Stages]time.Duration{
		stat.StageQueue: r.sealed - w.read, stat.StageFlush: r.flush, stat.StageQuorum: quorum,
	}})
	*w = waiters{}
}

// responded notes that every OK so far has been handed to its connection.
func (t *publishTimer) responded() {
	if len(t.durable) == 0 && t.memory.count == 0 {
		return
	}
	now := t.now()
	if m := t.memory; m.count > 0 { // all of their time is queueing
		t.durable = append(t.durable, durableWaiters{m, now, [stat.Stages]time.Duration{stat.StageQueue: now - m.read}})
	}
	for i := range t.durable {
		w := &t.durable[i]
		w.stages[stat.StageResponse] = now - w.at
		t.stats.Stages[stat.StageQueue].Add(w.stages[stat.StageQueue], w.count)
		t.stats.Stages[stat.StageResponse].Add(now-w.at, w.count)
		t.stats.Publish.Add(now-w.read, w.count)
		t.stats.Check(&stat.SlowCommit{Publishes: w.count, Took: now - w.read, Stages: w.stages})
	}
	t.durable, t.memory = t.durable[:0], waiters{}
}

// ackTimer records how long one follower takes to acknowledge rounds.
type ackTimer struct {
	times *stat.Histogram
	acked replica.Index
}

// maxTimedAcks bounds the work for one acknowledgement. Beyond that many rounds, each sample stands for several.
const maxTimedAcks = 16

// acknowledged times every round up to index that is newly acknowledged. Timing only the last one would hide a
// follower that stalls and then acknowledges many at once. sealedAt returns 0 for a round that has left memory.
func (t *ackTimer) acknowledged(index replica.Index, now time.Duration, sealedAt func(replica.Index) time.Duration) {
	if index <= t.acked {
		return
	}
	if t.acked != 0 { // the first one may cover rounds of earlier leaders
		step := (index-t.acked-1)/maxTimedAcks + 1
		for i := t.acked + 1; i <= index; i += step {
			if sealed := sealedAt(i); sealed != 0 {
				t.times.Add(now-sealed, uint32(min(step, index-i+1)))
			}
		}
	}
	t.acked = index
}
