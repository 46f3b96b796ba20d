package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// In one seed of leaseRuns each node has its own leader lease, and may get another one at every start. That seed also
// runs a cluster without clients, whose leader is cut off just after such changes.
const (
	leaseRuns, leaseSeed = 11, 3
	leaseEpisodes        = 5

	shortLease, longLease = 200 * time.Millisecond, 3 * time.Second

	leaseShortened  = "node restarts with a shorter lease"
	leaseLengthened = "node restarts with a longer lease"
	leaseLostOnDisk = "node returns with an empty disk and a shorter lease"
)

var leaseSituations = []string{leaseShortened, leaseLengthened, leaseLostOnDisk}

func (w *world) drawLease() time.Duration {
	leases := [...]time.Duration{shortLease, shortLease, 500 * time.Millisecond, replica.DefaultLease, longLease}
	return leases[w.rng.IntN(len(leases))]
}

// setLease sets the lease of a host's next process.
func (h *host) setLease(lease time.Duration) {
	switch {
	case h.lease == 0 || lease == h.lease:
	case lease < h.lease:
		h.w.count(leaseShortened)
	default:
		h.w.count(leaseLengthened)
	}
	h.w.note("node %d gets a lease of %v", h.id, lease)
	h.lease = lease
}

// checkOneWritable checks that no two nodes would take a write at this moment. That includes a paused node, which may
// resume at any time.
func (w *world) checkOneWritable() {
	var first *host
	for _, h := range w.hosts {
		if h.node == nil || !h.node.Status().Serving || !h.node.View().Writable {
			continue
		}
		if first != nil {
			w.fail("nodes %d and %d are writable at once, with leases of %v and %v",
				first.id, h.id, first.lease, h.lease)
		}
		first = h
	}
}

// formIdleCluster starts the hosts of a new world. The function prepare sees each one before it starts.
func formIdleCluster(w *world, prepare func(*host)) *scenario {
	for id := replica.NodeID(1); id <= 3; id++ {
		w.hosts = append(w.hosts, newHost(w, id, w.log))
	}
	w.net = newNetwork(w)
	s := &scenario{w: w, r: newRecord(w)}
	for _, h := range w.hosts {
		prepare(h)
		s.guard(h)
		h.start()
	}
	return s
}

// awaitHealthy waits until a node serves and the others follow it as voters that have caught up.
func (s *scenario) awaitHealthy() {
	const bound = 30 * time.Second
	healthy := func() bool {
		leader := s.serving()
		for _, h := range s.w.hosts {
			st := h.node.Status()
			if leader == nil || st.Epoch != leader.node.Status().Epoch || st.LeaderName == "" || st.Behind ||
				st.Standing != replica.Voter {
				return false
			}
		}
		return true
	}
	s.w.run(s.w.now+bound, healthy)
	if !healthy() {
		s.w.fail("the cluster is not healthy after %v", bound)
	}
}

// moveLeadership transfers the leadership to h, if h can take it.
func (s *scenario) moveLeadership(h *host) {
	s.transferLeadership(h)
	s.w.run(s.w.now+3*time.Second, func() bool { return s.serving() == h })
	s.awaitHealthy()
}

// leaseChanges is a cluster whose nodes change their leases.
type leaseChanges struct {
	s *scenario
}

func runLeaseChanges(w *world) {
	c := &leaseChanges{}
	w.checksWritable = true
	c.s = formIdleCluster(w, func(h *host) { h.lease = replica.DefaultLease })
	for range leaseEpisodes {
		c.s.awaitHealthy()
		if w.failed == "" {
			c.cutOffLeader()
		}
	}
	c.s.awaitHealthy()
}

// restart ends a host's process and starts one with the given lease.
func (c *leaseChanges) restart(h *host, end func(*host), lease time.Duration) {
	end(h)
	h.setLease(lease)
	h.start()
}

// cutOffLeader changes the leases in a rolling restart. It then restarts a follower up to twice, and cuts the leader
// off, so that the followers elect another as soon as they may.
func (c *leaseChanges) cutOffLeader() {
	s, w := c.s, c.s.w
	order := w.rng.Perm(len(w.hosts))
	leader, follower := w.hosts[order[0]], w.hosts[order[1]]
	leases := [...]time.Duration{w.drawLease(), w.drawLease(), w.drawLease(), w.drawLease()}
	if w.chance(0.6) { // the leader relies on a promise that outlasts the leases of both followers
		leases = [...]time.Duration{longLease, longLease, shortLease, shortLease}
	}
	for i, at := range order {
		if h := w.hosts[at]; h.lease != leases[i] {
			c.restart(h, (*host).stop, leases[i])
			s.awaitHealthy()
		}
	}
	s.moveLeadership(leader)
	w.run(w.now+w.between(0, longLease), nil)
	for range w.rng.IntN(3) {
		end := []func(*host){(*host).kill, (*host).cutPower}[w.rng.IntN(2)]
		if w.chance(0.3) && s.serving() == leader {
			follower.victim, end = true, (*host).wipe
			if leases[3] < follower.lease {
				w.count(leaseLostOnDisk)
			}
		}
		c.restart(follower, end, leases[3])
		w.run(w.now+w.between(0, time.Second), nil)
	}
	w.note("node %d is cut off", leader.id)
	for _, h := range w.hosts {
		if h != leader {
			w.net.block(leader.id, h.id)
			w.net.block(h.id, leader.id)
		}
	}
	w.run(w.now+longLease+time.Second, nil)
	w.net.heal()
}
