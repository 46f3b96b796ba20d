package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// backlogRounds is how many rounds must have been sealed without a waiting publish before it counts as backlogged.
	// A publish may miss one or two just by arriving as they are sealed.
	backlogRounds = 4
	// maxSparePublishLists bounds the emptied lists that a publishTimer keeps for later rounds.
	maxSparePublishLists = 8
	// maxWorkWindow bounds how long after a seal background work may begin and still count as met by the flush.
	maxWorkWindow = 2 * time.Millisecond
)

// publishGroup stands for consecutive publishes to one topic that were read at the same time. They all take equally
// long, so the statistics need one update for each group.
type publishGroup struct {
	readAt time.Duration
	count  uint32
	topic  uint16
}

// waitingPublishes are the publishes that wait for the same event.
type waitingPublishes struct {
	groups []publishGroup
	count  uint32
}

// roundTimes is the timing of one round.
type roundTimes struct {
	// awaitingFlush and awaitingCommit are the publishes that still wait for the round's flush and for its commit.
	awaitingFlush, awaitingCommit waitingPublishes
	publishCount                  uint32 // number of waiting publishes when the round was sealed
	sealedAt                      time.Duration
	flushDuration                 time.Duration // from seal to flush, or 0 until the flush

	// workAtSeal is the state of background work at the seal, and workMet the work that the flush met.
	workAtSeal stat.WorkMark
	workMet    stat.WorkSet
	// sampled is set for the first round that is sealed after a flush. A stall then counts once, and not for each round
	// that queues behind it.
	sampled bool
}

func (r *roundTimes) waitingCount() uint32 { return r.awaitingFlush.count + r.awaitingCommit.count }

// clearWaiting forgets the waiting publishes, which will get no OK.
func (r *roundTimes) clearWaiting() {
	r.awaitingFlush, r.awaitingCommit = waitingPublishes{}, waitingPublishes{}
}

// publishTimer records how long each of a shard's publishes takes, and in which stage.
type publishTimer struct {
	now   func() time.Duration
	stats *stat.ShardLatency
	// memoryDurable and durable hold the publishes whose OKs are about to be handed to their connections.
	memoryDurable waitingPublishes
	durable       []durablePublishes
	spareLists    [][]publishGroup
	// recentSeals has the times at which the latest rounds were sealed, oldest first.
	recentSeals       [backlogRounds]time.Duration
	lastFlushDuration time.Duration
	writing           bool // a round that is sealed now queues behind another
}

// durablePublishes are publishes of one round that reached their requested durability at durableAt.
type durablePublishes struct {
	waitingPublishes
	sealedAt, durableAt time.Duration
	// flush and quorum are the durations of those stages, or 0 if the publishes did not wait for them.
	flush, quorum time.Duration
	workMet       stat.WorkSet
}

func newPublishTimer(now func() time.Duration, stats *stat.ShardLatency) publishTimer {
	return publishTimer{now: now, stats: stats}
}

// onAppended adds a publish to the gathering round r.
func (t *publishTimer) onAppended(r *roundTimes, topic uint16, readAt time.Duration, durability protocol.Durability) {
	w := &r.awaitingCommit
	switch durability {
	case protocol.DurabilityMemory:
		w = &t.memoryDurable
	case protocol.DurabilityLocal:
		w = &r.awaitingFlush
	default:
	}
	w.count++
	if n := len(w.groups); n > 0 && w.groups[n-1].readAt == readAt && w.groups[n-1].topic == topic {
		w.groups[n-1].count++
		return
	}
	if n := len(t.spareLists); n > 0 && w.groups == nil {
		w.groups, t.spareLists = t.spareLists[n-1], t.spareLists[:n-1]
	}
	w.groups = append(w.groups, publishGroup{readAt: readAt, count: 1, topic: topic})
}

// onSealed records that the gathering round was submitted to the disk, and returns its updated times.
func (t *publishTimer) onSealed(r roundTimes) roundTimes {
	r.sealedAt, r.publishCount = t.now(), r.waitingCount()
	r.sampled, t.writing = !t.writing, true
	r.workAtSeal = t.stats.Activity.Mark()
	t.countBacklogged(r.awaitingFlush.groups)
	t.countBacklogged(r.awaitingCommit.groups)
	copy(t.recentSeals[:], t.recentSeals[1:])
	t.recentSeals[backlogRounds-1] = r.sealedAt
	return r
}

func (t *publishTimer) countBacklogged(groups []publishGroup) {
	var n uint64
	for _, g := range groups {
		if g.readAt < t.recentSeals[0] {
			n += uint64(g.count)
		}
	}
	if n > 0 {
		t.stats.Backlogged.Add(n)
	}
}

// onFlushed notes that r is on this node's disk.
func (t *publishTimer) onFlushed(r *roundTimes) {
	now := t.now()
	r.flushDuration = now - r.sealedAt
	t.writing = false
	t.stats.Flush.Add(r.flushDuration, 1)
	t.stats.Stages[stat.StageFlush].Add(r.flushDuration, r.publishCount)
	t.noteWorkMet(r)
	// If no publish waits for the round, onResponded will not see it, so a slow flush is reported here.
	if r.waitingCount() == 0 {
		t.stats.CheckFlush(r.sealedAt, now, r.workMet)
	}
}

// noteWorkMet finds the background work that r's flush met. Work counts only if it began before a flush of the usual
// length would have ended. Otherwise a stall would meet every kind just by being long, whatever its cause.
func (t *publishTimer) noteWorkMet(r *roundTimes) {
	r.workMet = t.stats.Activity.Since(r.workAtSeal, r.sealedAt+min(t.lastFlushDuration, maxWorkWindow))
	t.lastFlushDuration = r.flushDuration
	if r.sampled {
		t.stats.FlushSamples.Add(r.flushDuration, r.workMet)
	}
}

// onLocallyDurable notes that the publishes with local durability get their OKs ahead of r's commit.
func (t *publishTimer) onLocallyDurable(r *roundTimes) {
	t.markDurable(r, &r.awaitingFlush, r.sealedAt+r.flushDuration, 0)
}

// onCommitted notes that r is committed. In a cluster, the commit may come before this node's own flush.
func (t *publishTimer) onCommitted(r *roundTimes) {
	waiting := r.waitingCount()
	if waiting == 0 {
		return
	}
	now := t.now()
	t.stats.Stages[stat.StageQuorum].Add(now-r.sealedAt, waiting)
	t.markDurable(r, &r.awaitingFlush, now, now-r.sealedAt)
	t.markDurable(r, &r.awaitingCommit, now, now-r.sealedAt)
}

func (t *publishTimer) markDurable(r *roundTimes, w *waitingPublishes, now, quorum time.Duration) {
	if w.count == 0 {
		return
	}
	t.durable = append(t.durable, durablePublishes{
		waitingPublishes: *w, sealedAt: r.sealedAt, durableAt: now, flush: r.flushDuration, quorum: quorum,
		workMet: r.workMet,
	})
	*w = waitingPublishes{}
}

// onResponded notes that every OK so far has been handed to its connection.
func (t *publishTimer) onResponded() {
	if len(t.durable) == 0 && t.memoryDurable.count == 0 {
		return
	}
	now := t.now()
	// Publishes with memory durability wait for no flush, so all their time is queueing.
	t.markDurable(&roundTimes{sealedAt: now}, &t.memoryDurable, now, 0)
	for i := range t.durable {
		d := &t.durable[i]
		t.record(d, now)
		if len(t.spareLists) < maxSparePublishLists {
			t.spareLists = append(t.spareLists, d.groups[:0])
		}
	}
	clear(t.durable)
	t.durable = t.durable[:0]
}

// record counts publishes that got their OKs at now. The oldest of them decides whether the commit was slow.
func (t *publishTimer) record(d *durablePublishes, now time.Duration) {
	oldestReadAt := now
	for _, g := range d.groups {
		oldestReadAt = min(oldestReadAt, g.readAt)
		t.stats.Stages[stat.StageQueue].Add(d.sealedAt-g.readAt, g.count)
		t.stats.AddPublishes(g.topic, now-g.readAt, g.count)
	}
	t.stats.Stages[stat.StageResponse].Add(now-d.durableAt, d.count)
	t.stats.Check(&stat.SlowCommit{Publishes: d.count, Took: now - oldestReadAt, Stages: [stat.Stages]time.Duration{
		stat.StageQueue: d.sealedAt - oldestReadAt, stat.StageFlush: d.flush, stat.StageQuorum: d.quorum,
		stat.StageResponse: now - d.durableAt,
	}, Work: d.workMet})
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
