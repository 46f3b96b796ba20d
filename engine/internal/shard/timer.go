package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// waitingPublishes counts publishes and remembers when the oldest was read. The statistics count each of these
// publishes with the latency of the oldest one. That needs only one histogram update for each round, but may overstate
// latencies.
type waitingPublishes struct {
	count        uint32
	oldestReadAt time.Duration
}

func (w *waitingPublishes) add(read time.Duration) {
	if w.count == 0 || read < w.oldestReadAt {
		w.oldestReadAt = read
	}
	w.count++
}

// roundTimes is the timing of one round.
type roundTimes struct {
	// awaitingLocalFlush and awaitingQuorumCommit are the publishes that still wait for the round's flush and for its
	// commit.
	awaitingLocalFlush, awaitingQuorumCommit waitingPublishes
	publishCount                             uint32 // number of waiting publishes when the round was sealed
	sealedAt                                 time.Duration
	flushDuration                            time.Duration // from seal to flush, or 0 until the flush
}

// clearWaiting forgets the waiting publishes, which will get no OK.
func (r *roundTimes) clearWaiting() {
	r.awaitingLocalFlush, r.awaitingQuorumCommit = waitingPublishes{}, waitingPublishes{}
}

// publishTimer records how long a shard's publishes take, and in which stage.
type publishTimer struct {
	now   func() time.Duration
	stats *stat.ShardLatency
	// memoryDurabilityPublishes and awaitingResponse hold the publishes whose OKs are about to be handed to their
	// connections.
	memoryDurabilityPublishes waitingPublishes
	awaitingResponse          []durablePublishes
}

// durablePublishes are publishes that reached their requested durability at durableAt. stages has the time that they
// spent in each stage.
type durablePublishes struct {
	waitingPublishes
	durableAt time.Duration
	stages    [stat.Stages]time.Duration
}

func newPublishTimer(now func() time.Duration, stats *stat.ShardLatency) publishTimer {
	stats.Flushing.Store(0) // an earlier engine's write may have failed
	return publishTimer{now: now, stats: stats}
}

// onAppended adds a publish to the gathering round r.
func (t *publishTimer) onAppended(r *roundTimes, read time.Duration, durability protocol.Durability) {
	switch durability {
	case protocol.DurabilityMemory:
		t.memoryDurabilityPublishes.add(read)
	case protocol.DurabilityLocal:
		r.awaitingLocalFlush.add(read)
	default:
		r.awaitingQuorumCommit.add(read)
	}
}

// onSealed records that the gathering round was submitted to the disk, and returns its updated times.
func (t *publishTimer) onSealed(r roundTimes) roundTimes {
	r.sealedAt, r.publishCount = t.now(), r.awaitingLocalFlush.count+r.awaitingQuorumCommit.count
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
	if r.awaitingLocalFlush.count+r.awaitingQuorumCommit.count == 0 {
		t.stats.Check(&stat.SlowCommit{Took: r.flushDuration,
			Stages: [stat.Stages]time.Duration{stat.StageFlush: r.flushDuration}})
	}
}

// onLocallyDurable notes that the publishes with local durability get their OKs ahead of r's commit.
func (t *publishTimer) onLocallyDurable(r *roundTimes) {
	t.markDurable(r, &r.awaitingLocalFlush, r.sealedAt+r.flushDuration, 0)
}

// onCommitted notes that r is committed. In a cluster, the commit may come before this node's own flush.
func (t *publishTimer) onCommitted(r *roundTimes) {
	waiting := r.awaitingLocalFlush.count + r.awaitingQuorumCommit.count
	if waiting == 0 {
		return
	}
	now := t.now()
	t.stats.Stages[stat.StageQuorum].Add(now-r.sealedAt, waiting)
	t.markDurable(r, &r.awaitingLocalFlush, now, now-r.sealedAt)
	t.markDurable(r, &r.awaitingQuorumCommit, now, now-r.sealedAt)
}

func (t *publishTimer) markDurable(r *roundTimes, w *waitingPublishes, now, quorum time.Duration) {
	if w.count == 0 {
		return
	}
	t.awaitingResponse = append(t.awaitingResponse, durablePublishes{*w, now, [stat.Stages]time.Duration{
		stat.StageQueue: r.sealedAt - w.oldestReadAt, stat.StageFlush: r.flushDuration, stat.StageQuorum: quorum,
	}})
	*w = waitingPublishes{}
}

// onResponded notes that every OK so far has been handed to its connection.
func (t *publishTimer) onResponded() {
	if len(t.awaitingResponse) == 0 && t.memoryDurabilityPublishes.count == 0 {
		return
	}
	now := t.now()
	if m := t.memoryDurabilityPublishes; m.count > 0 { // these wait for no flush, so all their time is queueing
		t.awaitingResponse = append(t.awaitingResponse,
			durablePublishes{m, now, [stat.Stages]time.Duration{stat.StageQueue: now - m.oldestReadAt}})
	}
	for i := range t.awaitingResponse {
		w := &t.awaitingResponse[i]
		w.stages[stat.StageResponse] = now - w.durableAt
		t.stats.Stages[stat.StageQueue].Add(w.stages[stat.StageQueue], w.count)
		t.stats.Stages[stat.StageResponse].Add(now-w.durableAt, w.count)
		t.stats.Publish.Add(now-w.oldestReadAt, w.count)
		t.stats.Check(&stat.SlowCommit{Publishes: w.count, Took: now - w.oldestReadAt, Stages: w.stages})
	}
	t.awaitingResponse, t.memoryDurabilityPublishes = t.awaitingResponse[:0], waitingPublishes{}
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
