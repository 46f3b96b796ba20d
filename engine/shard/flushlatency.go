package shard

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
)

// flushLatencyEstimator estimates the median time that rounds take to reach one node's disk. Each sample moves the
// estimate up or down by a small fraction, so a single stall has little effect. One goroutine adds samples, and any
// goroutine may read the result.
type flushLatencyEstimator struct {
	estimateNs       int64 // the running estimate, private to the goroutine that adds samples
	sampleCount      int
	usableEstimateNs atomic.Int64 // the estimate, once there are minLatencySamples
	recentSamples    recentSamples
}

const (
	// A sample moves the estimate by 1/latencyStepDivisor. If a disk becomes 20 times slower, the estimate needs 50
	// samples to catch up.
	latencyStepDivisor = 16
	// minLatencySamples is how many samples a usable estimate needs.
	minLatencySamples = 32
)

// recentSamples has the last three latency samples in nanoseconds, newest first. 0 means no sample. One goroutine adds
// samples, and any goroutine may read them.
type recentSamples [3]atomic.Int64

func (r *recentSamples) add(d time.Duration) { r[2].Store(r[1].Swap(r[0].Swap(max(int64(d), 1)))) }

func (r *recentSamples) newestFastestMedian() (newest, fastest, median time.Duration) {
	a, b, c := time.Duration(r[0].Load()), time.Duration(r[1].Load()), time.Duration(r[2].Load())
	return a, min(a, b, c), max(min(a, b), min(max(a, b), c))
}

func (p *flushLatencyEstimator) add(d time.Duration) {
	p.recentSamples.add(d)
	sample, step := max(int64(d), 1), max(p.estimateNs/latencyStepDivisor, 1)
	switch {
	// Start from a median. An estimate that began at an outlier would still be far off after minLatencySamples.
	case p.sampleCount < len(p.recentSamples):
		_, _, median := p.recentSamples.newestFastestMedian()
		p.estimateNs = int64(median)
	case sample > p.estimateNs:
		p.estimateNs = min(p.estimateNs+step, sample)
	case sample < p.estimateNs:
		p.estimateNs = max(p.estimateNs-step, sample)
	}
	p.sampleCount++
	if p.sampleCount >= minLatencySamples {
		p.usableEstimateNs.Store(p.estimateNs)
	}
}

// get returns the estimate, or 0 if there is none yet.
func (p *flushLatencyEstimator) get() time.Duration { return time.Duration(p.usableEstimateNs.Load()) }

// commitLatencyEstimator estimates the 98th percentile of the time from seal to commit. Any goroutine may read it. A
// round that takes longer than the estimate raises it by up to a quarter, and any other round lowers it by 0.5%. The
// estimate therefore settles where one round in fifty takes longer. It adapts to a change within a few hundred rounds.
type commitLatencyEstimator struct{ estimateNs atomic.Int64 }

func (l *commitLatencyEstimator) add(d time.Duration) {
	q := l.estimateNs.Load()
	switch {
	case q == 0:
		q = int64(d)
	case int64(d) > q:
		q = min(q+q/4+1, int64(d))
	default:
		q -= q / 200
	}
	l.estimateNs.Store(q)
}

func (l *commitLatencyEstimator) get() time.Duration { return time.Duration(l.estimateNs.Load()) }

// catchupTracker detects when a lagging follower has caught up. Until then new rounds queue behind old ones, so their
// latency says nothing about the follower's disk.
//
// The tracker measures passes. A pass lasts until the follower has flushed the round that was the newest when the pass
// began. Passes get shorter while the follower gains on the leader. Once they stop getting shorter, the follower is as
// close as it will get.
type catchupTracker struct {
	catchingUp                    bool
	passEndIndex                  replica.Index
	passBeganAt, lastPassDuration time.Duration // the start of this pass, and the length of the previous one
}

// begin starts tracking. The first pass ends when the follower has flushed the round at the index last.
func (c *catchupTracker) begin(now time.Duration, last replica.Index) {
	*c = catchupTracker{catchingUp: true, passEndIndex: last, passBeganAt: now, lastPassDuration: math.MaxInt64}
}

// update takes a follower's flushed index and the log's last index, and reports whether the follower is still catching
// up.
func (c *catchupTracker) update(now time.Duration, index, last replica.Index) bool {
	if !c.catchingUp || index < c.passEndIndex {
		return c.catchingUp
	}
	took := now - c.passBeganAt
	c.catchingUp = index < last && took < c.lastPassDuration
	c.passEndIndex, c.passBeganAt, c.lastPassDuration = last, now, took
	return true // even if the catch-up has just ended, this round was delayed by it
}

// replicaStats returns ShardStats.Replicas. Any goroutine may call it.
func (r *replication) replicaStats() []port.ReplicaStats {
	r.progress.mu.Lock()
	defer r.progress.mu.Unlock()
	paces := currentFlushLatencies(r.flushLatencyEstimators)
	list := []port.ReplicaStats{{Node: r.self, Pace: paces[0]}}
	if !r.progress.logProgress.Leading {
		return list
	}
	for i, id := range r.peerIDs {
		st := port.ReplicaStats{Node: id, Pace: paces[i+1]}
		for _, p := range r.progress.logProgress.Peers {
			if p.Node == id {
				st.LagBytes = p.LagBytes
			}
		}
		list = append(list, st)
	}
	return list
}

// sampleLocalWrite records a write as a sample of this node's flush latency. The parameter backlog is true if the write
// held several rounds and exceeded the size of a full round. On a leader such a write counts only as a recent sample
// and not in the estimate, because it takes longer than the followers' single rounds even on an equally fast disk.
func (r *replication) sampleLocalWrite(took time.Duration, backlog bool) {
	if backlog && r.leads() {
		r.flushLatencyEstimators[0].recentSamples.add(took)
	} else {
		r.flushLatencyEstimators[0].add(took)
	}
}

// FlushLatencies returns the ids of all nodes, this node's first, and for each node the time that rounds take to reach
// its disk.
// A time of 0 means unknown.
func (s *Shard) FlushLatencies() (ids []replica.NodeID, paces []time.Duration) {
	r := s.repl
	return append([]replica.NodeID{r.self}, r.peerIDs...), currentFlushLatencies(r.flushLatencyEstimators)
}

// currentFlushLatencies returns each node's flush latency, this node's first. Normally these are the running estimates.
// An estimate adapts too late to a very slow disk, because such a disk yields few samples. So if this node's last three
// writes were all slow, the function returns the fastest of the three for this node. For each other node it then
// returns the median of the last three samples, because that disk may have become slow at the same time.
func currentFlushLatencies(estimates []flushLatencyEstimator) []time.Duration {
	list := make([]time.Duration, len(estimates))
	_, own, _ := estimates[0].recentSamples.newestFastestMedian()
	for i := range estimates {
		switch {
		case own <= slowFlushThreshold:
			list[i] = estimates[i].get()
		case i == 0:
			list[i] = own
		default:
			_, _, list[i] = estimates[i].recentSamples.newestFastestMedian()
		}
	}
	return list
}

// ResampleFlushLatency makes a leader seal a round, even an empty one, to get another sample of its flush latency. It
// does so only if the last write was slow, but at least one of the two writes before it was fast. That way a slow disk
// is recognized even when nobody publishes.
func (s *Shard) ResampleFlushLatency() {
	if newest, fastest, _ := s.repl.flushLatencyEstimators[0].
		recentSamples.newestFastestMedian(); newest > slowFlushThreshold && fastest <= slowFlushThreshold {
		s.repl.postToLeader(func(l *leader) { l.needsProbeRound = true })
	}
}
