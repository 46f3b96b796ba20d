package shard

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// pace estimates the median time that rounds take to reach one node's disk. Each sample moves it up or down by a
// fraction, so a single stall has little effect. One goroutine adds, and any may read.
type pace struct {
	estimate int64 // nanoseconds
	samples  int
	known    atomic.Int64 // the estimate, once there are minSamples
	recent   recentSamples
}

const (
	// A sample moves the estimate by 1/paceStep. Following a disk that becomes 20 times slower takes 50 samples.
	paceStep = 16
	// minSamples is how many samples a usable estimate needs.
	minSamples = 32
)

// recentSamples has the last three samples, newest first; 0 is none. One goroutine adds, and any may read.
type recentSamples [3]atomic.Int64

func (r *recentSamples) add(d time.Duration) { r[2].Store(r[1].Swap(r[0].Swap(max(int64(d), 1)))) }

func (r *recentSamples) get() (newest, fastest, median time.Duration) {
	a, b, c := time.Duration(r[0].Load()), time.Duration(r[1].Load()), time.Duration(r[2].Load())
	return a, min(a, b, c), max(min(a, b), min(max(a, b), c))
}

func (p *pace) add(d time.Duration) {
	p.recent.add(d)
	sample, step := max(int64(d), 1), max(p.estimate/paceStep, 1)
	switch {
	case p.samples < len(p.recent): // starting from one outlier, it would still be far off after minSamples
		_, _, median := p.recent.get()
		p.estimate = int64(median)
	case sample > p.estimate:
		p.estimate = min(p.estimate+step, sample)
	case sample < p.estimate:
		p.estimate = max(p.estimate-step, sample)
	}
	if p.samples++; p.samples >= minSamples {
		p.known.Store(p.estimate)
	}
}

// mostlySlow reports whether two of the last three samples were slow.
func (p *pace) mostlySlow() bool {
	_, _, median := p.recent.get()
	return median > slowFlush
}

// get returns the estimate, or 0 if there is none yet.
func (p *pace) get() time.Duration { return time.Duration(p.known.Load()) }

// catchupTracker detects when a lagging follower has caught up. Until then new rounds queue behind old ones, so their
// latency says nothing about its disk. It measures legs, each up to where the log ended when the previous leg finished.
// Legs get shorter while the follower gains; once they do not, it is as close as it will get.
type catchupTracker struct {
	on         bool
	upTo       replica.Index
	began, leg time.Duration // when this leg began, and how long the previous one took
}

// begin starts the first leg, which ends at last.
func (c *catchupTracker) begin(now time.Duration, last replica.Index) {
	*c = catchupTracker{on: true, upTo: last, began: now, leg: math.MaxInt64}
}

// update takes a follower's flushed index and the log's last index, and reports whether the follower is still catching
// up.
func (c *catchupTracker) update(now time.Duration, index, last replica.Index) bool {
	if !c.on || index < c.upTo {
		return c.on
	}
	took := now - c.began
	c.on = index < last && took < c.leg
	c.upTo, c.began, c.leg = last, now, took
	return true // this round still had to queue
}

// replicas returns ShardStats.Replicas. Any goroutine may call it.
func (r *replication) replicas() []port.ReplicaStats {
	r.progress.mu.Lock()
	defer r.progress.mu.Unlock()
	paces := currentPaces(r.paces)
	list := []port.ReplicaStats{{Node: r.self, Pace: paces[0]}}
	if !r.progress.log.Leading {
		return list
	}
	for i, id := range r.others {
		st := port.ReplicaStats{Node: id, Pace: paces[i+1]}
		for _, p := range r.progress.log.Peers {
			if p.Node == id {
				st.LagBytes = p.LagBytes
			}
		}
		list = append(list, st)
	}
	return list
}

// measureOwn takes a write as a sample of this node's pace. A leader's large backlog takes longer than the followers'
// single rounds even on an equal disk, so it stays out of the estimate.
func (r *replication) measureOwn(took time.Duration, backlog bool) {
	if backlog && r.leading {
		r.paces[0].recent.add(took)
	} else {
		r.paces[0].add(took)
	}
}

// measure takes a follower's acknowledgement as a sample of its pace, unless it is catching up. The time of arrival
// counts, because the shard may have been blocked in its own write since.
func (r *replication) measure(peer replica.NodeID, epoch replica.Epoch, index replica.Index, arrived time.Duration) {
	i := slices.Index(r.others, peer)
	if i < 0 || !r.leading || epoch != r.epoch || index <= r.followers[i].measured {
		return
	}
	h := &r.followers[i]
	if h.catchupTracker.update(arrived, index, r.log.Last().Index) {
		return
	}
	if sealed := r.sealedAt(index); sealed != 0 {
		h.measured = index
		r.paces[i+1].add(arrived - sealed)
	}
}

// sealedAt returns when the round at an index was sealed, or 0 if it is no longer in memory.
func (r *replication) sealedAt(i replica.Index) time.Duration {
	if f := &r.s.inFlight; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.sealed
		}
	}
	if n := r.history.Len(); n > 0 && i >= r.oldest && i < r.oldest+replica.Index(n) {
		return r.history.At(int(i - r.oldest)).sealed
	}
	return 0
}

// joined suspends the measurement of a follower until it has caught up.
func (r *replication) joined(peer replica.NodeID) {
	if i := slices.Index(r.others, peer); i >= 0 && r.leading {
		r.followers[i].catchupTracker.begin(r.s.cfg.Now(), r.log.Last().Index)
	}
}

// Paces returns the nodes, this one first, and how long rounds take to reach each one's disk; 0 is unknown.
func (s *Shard) Paces() (ids []replica.NodeID, paces []time.Duration) {
	r := s.repl
	return append([]replica.NodeID{r.self}, r.others...), currentPaces(r.paces)
}

// currentPaces returns the estimates, this node's first. They follow a very slow disk too late, because it yields few
// samples. So if this node's last three writes were all slow, it returns the fastest of those, and the median of the
// last three for the others, whose disks may have become slow at the same time.
func currentPaces(paces []pace) []time.Duration {
	list := make([]time.Duration, len(paces))
	_, own, _ := paces[0].recent.get()
	for i := range paces {
		switch {
		case own <= slowFlush:
			list[i] = paces[i].get()
		case i == 0:
			list[i] = own
		default:
			_, _, list[i] = paces[i].recent.get()
		}
	}
	return list
}

// Resample makes a leader seal a round, even an empty one, if its last write was slow but not all of the last three.
// A slow disk is then recognized without further traffic.
func (s *Shard) Resample() {
	if newest, fastest, _ := s.repl.paces[0].recent.get(); newest > slowFlush && fastest <= slowFlush {
		s.do(func() { s.repl.probing = s.repl.leading })
	}
}
