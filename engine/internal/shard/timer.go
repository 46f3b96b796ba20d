package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// waitingPublishTally counts publishes and remembers when the oldest was read. The statistics count each of these
// publishes with the latency of the oldest one. That needs only one histogram update for each round, but may overstate
// latencies.
type waitingPublishTally struct {
	count        uint32
	oldestReadAt time.Duration
}

func (w *waitingPublishTally) add(read time.Duration) {
	if w.count == 0 || read < w.oldestReadAt {
		w.oldestReadAt = read
	}
	w.count++
}

// roundTimes is the timing of one round.
type roundTimes struct {
	// localFlushTally and quorumCommitTally are the publishes that still wait for the round's flush and for its
	// commit.
	localFlushTally, quorumCommitTally waitingPublishTally
	publishCount                       uint32 // number of waiting publishes when the round was sealed
	sealedAt                           time.Duration
	flushDuration                      time.Duration // from seal to flush, or 0 until the flush
}

// clearWaiting forgets the waiting publishes, which will get no OK.
func (r *roundTimes) clearWaiting() {
	r.localFlushTally, r.quorumCommitTally = waitingPublishTally{}, waitingPublishTally{}
}

// publishTimer records how long a shard's publishes take, and in which stage.
type publishTimer struct {
	now   func() time.Duration
	stats *stat.ShardLatency
	// memoryDurabilityTally and timingsAwaitingResponse hold the publishes whose OKs are about to be handed to their
	// connections.
	memoryDurabilityTally   waitingPublishTally
	timingsAwaitingResponse []durablePublishTiming
}

// durablePublishTiming describes publishes that reached their requested durability at durableAt. stageDurations has
// the time that they spent in each stage.
type durablePublishTiming struct {
	waitingPublishTally
	durableAt      time.Duration
	stageDurations [stat.Stages]time.Duration
}

func newPublishTimer(now func() time.Duration, stats *stat.ShardLatency) publishTimer {
	stats.Flushing.Store(0) // an earlier engine's write may have failed
	return publishTimer{now: now, stats: stats}
}

// onAppended adds a publish to the gathering round r.
func (t *publishTimer) onAppended(r *roundTimes, read time.Duration, durability protocol.Durability) {
	switch durability {
	case protocol.DurabilityMemory:
		t.memoryDurabilityTally.add(read)
	case protocol.DurabilityLocal:
		r.localFlushTally.add(read)
	default:
		r.quorumCommitTally.add(read)
	}
}

// onSealed records that the gathering round was submitted to the disk, and returns its updated times.
func (t *publishTimer) onSealed(r roundTimes) roundTimes {
	r.sealedAt, r.publishCount = t.now(), r.localFlushTally.count+r.quorumCommitTally.count
	t.stats.Flushing.CompareAndSwap(0, int64(r.sealedAt))
	return r
}

// onFlushed notes that r is on this node's disk.
func (t *publishTimer) onFlushed(r *roundTimes) {
	now := t.now()
	r.flushDuration = now - r.sealedAt
	t.stats.Flushing.Store(0)
	t.stats.Flush.Add(r.flushDuration, 1)
	t.stats.Stages[stat.StageFlush].Add(r.flushDuration, r.publishCount)
	// If no publish waits for the round, onResponded will not see it, so a slow flush is reported here.
	if r.localFlushTally.count+r.quorumCommitTally.count == 0 {
		t.stats.Check(&stat.SlowCommit{Took: r.flushDuration,
			Stages: [stat.Stages]time.Duration{stat.StageFlush: r.flushDuration}})
	}
}

// onLocallyDurable notes that the publishes with local durability get their OKs ahead of r's commit.
func (t *publishTimer) onLocallyDurable(r *roundTimes) {
	t.markDurable(r, &r.localFlushTally, r.sealedAt+r.flushDuration, 0)
}

// onCommitted notes that r is committed. In a cluster, the commit may come before this node's own flush.
func (t *publishTimer) onCommitted(r *roundTimes) {
	waiting := r.localFlushTally.count + r.quorumCommitTally.count
	if waiting == 0 {
		return
	}
	now := t.now()
	t.stats.Stages[stat.StageQuorum].Add(now-r.sealedAt, waiting)
	t.markDurable(r, &r.localFlushTally, now, now-r.sealedAt)
	t.markDurable(r, &r.quorumCommitTally, now, now-r.sealedAt)
}

func (t *publishTimer) markDurable(r *roundTimes, w *waitingPublishTally, now, quorum time.Duration) {
	if w.count == 0 {
		return
	}
	t.timingsAwaitingResponse = append(t.timingsAwaitingResponse,
		durablePublishTiming{*w, now, [stat.Stages]time.Duration{
			stat.StageQueue: r.sealedAt - w.oldestReadAt, stat.StageFlush: r.flushDuration, stat.StageQuorum: quorum,
		}})
	*w = waitingPublishTally{}
}

// onResponded notes that every OK so far has been handed to its connection.
func (t *publishTimer) onResponded() {
	if len(t.timingsAwaitingResponse) == 0 && t.memoryDurabilityTally.count == 0 {
		return
	}
	now := t.now()
	if m := t.memoryDurabilityTally; m.count > 0 { // these wait for no flush, so all their time is queueing
		t.timingsAwaitingResponse = append(t.timingsAwaitingResponse,
			durablePublishTiming{m, now, [stat.Stages]time.Duration{stat.StageQueue: now - m.oldestReadAt}})
	}
	for i := range t.timingsAwaitingResponse {
		w := &t.timingsAwaitingResponse[i]
		w.stageDurations[stat.StageResponse] = now - w.durableAt
		t.stats.Stages[stat.StageQueue].Add(w.stageDurations[stat.StageQueue], w.count)
		t.stats.Stages[stat.StageResponse].Add(now-w.durableAt, w.count)
		t.stats.Publish.Add(now-w.oldestReadAt, w.count)
		t.stats.Check(&stat.SlowCommit{Publishes: w.count, Took: now - w.oldestReadAt, Stages: w.stageDurations})
	}
	t.timingsAwaitingResponse, t.memoryDurabilityTally = t.timingsAwaitingResponse[:0], waitingPublishTally{}
}

// ackTimer records how long one follower takes to acknowledge rounds.
type ackTimer struct {
	ackLatencies *stat.Histogram
	ackedIndex   replica.Index
}

// maxSamplesPerAck bounds the latency samples taken for one acknowledgement. If the acknowledgement covers more rounds
// than that, each sample stands for several rounds.
const maxSamplesPerAck = 16

// onAck times every round up to index that is newly acknowledged. Timing only the last one would hide a
// follower that stalls and then acknowledges many at once. sealedAt returns 0 for a round that has left memory.
func (t *ackTimer) onAck(index replica.Index, now time.Duration, sealedAt func(replica.Index) time.Duration) {
	if index <= t.ackedIndex {
		return
	}
	if t.ackedIndex != 0 { // skip the first acknowledgement, which may cover rounds of earlier leaders
		step := (index-t.ackedIndex-1)/maxSamplesPerAck + 1
		for i := t.ackedIndex + 1; i <= index; i += step {
			if sealed := sealedAt(i); sealed != 0 {
				t.ackLatencies.Add(now-sealed, uint32(min(step, index-i+1)))
			}
		}
	}
	t.ackedIndex = index
}
