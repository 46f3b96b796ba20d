package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// One seed in outageRuns also runs a cluster whose leader cannot take writes for a lasting reason, while the other two
// nodes reach each other. Whatever happened before, that leader must resign and another must serve every shard.
const (
	outageRuns, outageSeed = 9, 4

	// outageBound is how long a leader may then refuse all writes: the 10 s that it allows itself, the time until the
	// silent connections are closed, and a margin.
	outageBound = 10*time.Second + idleTimeout + 2*time.Second
	// successionBound is how much later every partition must take writes again.
	successionBound = 5 * time.Second
	probeInterval   = 250 * time.Millisecond

	outageShardCut     = "outage: a shard reaches neither follower"
	outageFollowerCut  = "outage: one follower is cut off, and a shard from the other"
	outageLateRenewals = "outage: renewals of the lease arrive too late"
	outageFullDisk     = "outage: the leader is full, and a follower lags"
	outageAfterLag     = "outage: a follower has never caught up with the leader"
)

var outageSituations = []string{outageShardCut, outageFollowerCut, outageLateRenewals, outageFullDisk, outageAfterLag}

// outage is such a run.
type outage struct {
	s *scenario
	// These say when each node, and each partition, last acknowledged a probe.
	nodeAcceptedAt      [3]time.Duration
	partitionAcceptedAt [partitions]time.Duration
}

func runOutage(w *world) {
	w.logs, w.checksWritable = 2+w.rng.IntN(2), true
	s := formIdleCluster(w, func(h *host) { h.setLease(min(w.drawLease(), time.Second)) })
	if !s.declare() {
		return
	}
	s.awaitHealthy()
	o := &outage{s: s}
	o.probe()
	leader, followers := s.roles()
	if w.chance(0.6) {
		// The follower that does not take over will lag in these shards, from the new leader's first round on.
		w.count(outageAfterLag)
		first := w.rng.IntN(len(followers))
		o.cutSomeLinks(followers[first], followers[1-first], w.rng.IntN(w.logs))
		w.run(w.now+time.Second, nil)
		s.transferLeadership(followers[first])
		w.run(w.now+3*time.Second, nil)
		if s.serving() != followers[first] {
			w.fail("node %d did not transfer its leadership", leader.id)
		}
		leader, followers = s.roles()
	}
	if w.chance(0.5) {
		followers[0], followers[1] = followers[1], followers[0]
	}
	o.disable(leader, followers[0], followers[1])
	o.check(leader)
}

// probe publishes to every partition on every node that calls itself the leader, until the run ends.
func (o *outage) probe() {
	w := o.s.w
	w.after(probeInterval, o.probe)
	for i, h := range w.hosts {
		if h.node == nil || h.node.Status().Role != "leader" {
			continue
		}
		for p := range uint16(partitions) {
			c := w.dial(h) // responses keep their order, so a connection for each
			c.publish(protocol.Pub{TopicID: o.s.topic, Partition: p, Value: []byte("probe")},
				func(_ protocol.PubResult, err error) {
					if err == nil {
						o.nodeAcceptedAt[i], o.partitionAcceptedAt[p] = w.now, w.now
					}
					c.close()
				})
		}
	}
}

// cutSomeLinks permanently cuts the connection of one log between two nodes, and those of the others by chance.
func (o *outage) cutSomeLinks(a, b *host, log int) {
	w := o.s.w
	for other := range w.logs {
		if other == log || w.chance(0.3) {
			from, to := a, b
			if w.chance(0.5) {
				from, to = b, a
			}
			w.net.shardLink(from, to, other).silence(time.Hour)
		}
	}
}

// disable keeps the leader from taking writes, without affecting what its followers a and b can do together.
func (o *outage) disable(leader, a, b *host) {
	w := o.s.w
	log := w.rng.IntN(w.logs)
	switch w.rng.IntN(5) {
	case 0, 1:
		w.count(outageShardCut)
		o.cutSomeLinks(leader, a, log)
		o.cutSomeLinks(leader, b, log)
		if w.chance(0.5) {
			o.keepReconnecting(leader, a)
		}
	case 2:
		w.count(outageFollowerCut)
		w.net.block(leader.id, a.id)
		w.net.block(a.id, leader.id)
		o.cutSomeLinks(leader, b, log)
	case 3:
		w.count(outageLateRenewals)
		for _, h := range []*host{a, b} {
			w.net.conn(h.id, leader.id, controlConn).delay = leader.lease
		}
	default:
		w.count(outageFullDisk)
		o.cutSomeLinks(leader, a, log)
		w.run(w.now+idleTimeout, nil)
		leader.full(leader.disk.Used() + spaceReserve/2)
	}
}

// keepReconnecting resets the control connection between two nodes every few seconds.
func (o *outage) keepReconnecting(a, b *host) {
	w := o.s.w
	w.after(w.between(2*time.Second, 5*time.Second), func() {
		w.net.hangUpConn(a.id, b.id, controlConn)
		w.after(20*time.Millisecond, w.net.connectAll)
		o.keepReconnecting(a, b)
	})
}

// check runs the cluster until another node has replaced the leader and takes writes.
func (o *outage) check(leader *host) {
	w := o.s.w
	began := w.now
	resigned := func() bool { return leader.node.Status().Role != "leader" }
	w.run(began+2*outageBound, func() bool {
		return resigned() || w.now > max(began, o.nodeAcceptedAt[leader.id-1])+outageBound
	})
	if !resigned() {
		w.fail("node %d still leads, although it has refused all writes for %v and the other two could serve",
			leader.id, w.now-max(began, o.nodeAcceptedAt[leader.id-1]))
	}
	resignedAt := w.now
	w.run(resignedAt+successionBound, nil)
	for p, at := range o.partitionAcceptedAt {
		if at < w.now-time.Second {
			w.fail("partition %d takes no writes %v after node %d resigned", p, successionBound, leader.id)
		}
	}
}
