package shard

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// A disk that is much slower than it was hurts nobody in a cluster, as the others are a majority without it, so nobody would
// notice: until one of the others fails. A leader therefore measures how long rounds take until each node has them on its
// disk, itself included, and says which node is out of step with the others.

// pace estimates the median of durations: each sample moves it by a part of itself, up or down. A single long one, as when a
// machine stands still for a moment, says little. One goroutine adds, any may read.
type pace struct {
	estimate int64 // nanoseconds
	samples  int
	known    atomic.Int64 // the estimate, once there are minSamples
}

const (
	// paceStep is the part of itself by which a sample moves a pace: to follow a disk that is 20 times slower takes 50 samples.
	paceStep = 16
	// minSamples are what an estimate takes that is worth something.
	minSamples = 32
)

func (p *pace) add(d time.Duration) {
	sample, step := max(int64(d), 1), max(p.estimate/paceStep, 1)
	switch {
	case p.estimate == 0:
		p.estimate = sample
	case sample > p.estimate:
		p.estimate = min(p.estimate+step, sample)
	case sample < p.estimate:
		p.estimate = max(p.estimate-step, sample)
	}
	if p.samples++; p.samples >= minSamples {
		p.known.Store(p.estimate)
	}
}

// get returns the estimate, 0 where it isn't known yet.
func (p *pace) get() time.Duration { return time.Duration(p.known.Load()) }

// chase tells when a follower that lacked rounds keeps up again. Those that are sealed while it gets what it lacks wait behind that,
// others behind these, so what they take says nothing of its disk. The chase goes in legs, each up to where the log ended when the one
// before was done. They become shorter as long as the follower comes nearer; one that doesn't is as near as it gets.
type catchupTracker struct {
	on         bool
	upTo       replica.Index
	began, leg time.Duration // of the present leg, and how long the one before took
}

// begin is called when the follower is found to lack what the log has, up to last.
func (c *catchupTracker) begin(now time.Duration, last replica.Index) {
	*c = catchupTracker{on: true, upTo: last, began: now, leg: math.MaxInt64}
}

// goesOn takes that the follower has the rounds up to index on its disk while the log ends at last.
func (c *catchupTracker) update(now time.Duration, index, last replica.Index) bool {
	if !c.on || index < c.upTo {
		return c.on
	}
	took := now - c.began
	c.on = index < last && took < c.leg
	c.upTo, c.began, c.leg = last, now, took
	return true // this round was waited for
}

// replicas returns what is known of all nodes' copies of the log: of this one's only, if it doesn't lead. Any goroutine.
func (r *replication) replicas() []port.ReplicaStats {
	r.progress.mu.Lock()
	defer r.progress.mu.Unlock()
	list := []port.ReplicaStats{{Node: r.self, Pace: r.paces[0].get()}}
	if !r.progress.log.Leading {
		return list
	}
	for i, id := range r.others {
		st := port.ReplicaStats{Node: id, Pace: r.paces[i+1].get()}
		for _, p := range r.progress.log.Peers {
			if p.Node == id {
				st.LagBytes = p.LagBytes
			}
		}
		list = append(list, st)
	}
	return list
}

// measure takes an acknowledgement of a follower as a sample of how long it takes, unless it is catching up.
func (r *replication) measure(peer replica.NodeID, epoch replica.Epoch, index replica.Index) {
	i := slices.Index(r.others, peer)
	if i < 0 || !r.leading || epoch != r.epoch || index <= r.followers[i].measured {
		return
	}
	h, now := &r.followers[i], r.s.cfg.Now()
	if h.catchupTracker.update(now, index, r.log.Last().Index) {
		return
	}
	if sealed := r.sealedAt(index); sealed != 0 {
		h.measured = index
		r.paces[i+1].add(now - sealed)
	}
}

// sealedAt returns when the round at an index was sealed, 0 if that is not known any more.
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

// joined has nothing measured of a follower before it has what it lacks at the moment.
func (r *replication) joined(peer replica.NodeID) {
	if i := slices.Index(r.others, peer); i >= 0 && r.leading {
		r.followers[i].catchupTracker.begin(r.s.cfg.Now(), r.log.Last().Index)
	}
}

// Paces returns the nodes, this one first, and how long rounds take to reach each one's disk; 0 is unknown.
func (s *Shard) Paces() (ids []replica.NodeID, paces []time.Duration) {
	r := s.repl
	for i := range r.paces {
		paces = append(paces, r.paces[i].get())
	}
	return append([]replica.NodeID{r.self}, r.others...), paces
}
