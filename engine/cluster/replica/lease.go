package replica

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// The nodes may have different values of Config.Lease, and a node may get another one at a restart. Every message
// states its sender's. These rules keep a leader's lease within the promise of the follower that renewed it:
//
//  1. The leader relies on a renewal for the shorter of the two leases, and the follower waits for its own.
//  2. A node that starts keeps the promise that an earlier process may have made; see inheritedLease.
//  3. A node with an empty disk cannot know that promise. It does not vote before a leader has promoted it, and that
//     leader first forgets the node's earlier renewals. Any other leader has stepped down by then, because the
//     promotion needs the third node.

// HeartbeatFor returns the default Config.Heartbeat for a lease.
func HeartbeatFor(lease time.Duration) time.Duration {
	return min(DefaultHeartbeat, lease/minHeartbeatsPerLease)
}

const (
	minHeartbeatsPerLease = 4
	// minStatedHeartbeat bounds how often a peer can make a leader send heartbeats.
	minStatedHeartbeat = time.Millisecond
)

// inheritedLease is the promise that an earlier process of this node may have made just before it ended.
type inheritedLease struct {
	startedAt time.Duration // when this process started
	end       time.Duration
}

func newInheritedLease(cfg *Config, now time.Duration) inheritedLease {
	// The host records no lease up to the default, and releases before 0.9.0 recorded none at all.
	longest := max(cfg.PreviousLease, DefaultLease, cfg.Lease)
	switch {
	case len(cfg.Nodes) == 1, mutant.Is("restart-shortens-lease"):
		longest = cfg.Lease
	case mutant.Is("restart-forgets-lease"):
		return inheritedLease{startedAt: now, end: now}
	}
	return inheritedLease{startedAt: now, end: now + longest}
}

// release ends the promise, because no leader can rely on it any more.
func (l *inheritedLease) release(now time.Duration) { l.end = min(l.end, now) }

// InheritedLeaseEnded reports whether no leader can rely on a promise of an earlier process any more. The host may then
// delete its record of Config.PreviousLease.
func (n *Node) InheritedLeaseEnded(now time.Duration) bool { return now >= n.inheritedLease.end }

// renew returns until when a follower promises the sender of a heartbeat to vote for no other node. The parameter own
// is the follower's lease, and stated is the sender's.
func (l *inheritedLease) renew(now, own, stated time.Duration) time.Duration {
	// The sender's election has ended every earlier lease, and it never relies on a renewal for longer than stated.
	l.end = min(l.end, l.startedAt+stated)
	if mutant.Is("heartbeat-ends-inherited-lease") {
		l.release(now)
	}
	return max(now+own, l.end)
}

// leaseRenewal is what a leader knows of the promise that one follower has made. The zero value is no promise.
type leaseRenewal struct {
	sentAt time.Duration // when the newest heartbeat that the follower acknowledged was sent
	end    time.Duration // until when the leader may rely on the promise
	// Responses to heartbeats that were sent before voidBefore do not count.
	voidBefore time.Duration
}

// record counts a follower's response to the heartbeat that was sent at sentAt. The parameter own is the leader's
// lease, and stated is the follower's.
func (r *leaseRenewal) record(sentAt, own, stated time.Duration) {
	if sentAt < r.voidBefore {
		return
	}
	lease := own
	if !mutant.Is("leader-counts-own-lease") {
		lease = min(own, stated)
	}
	// The margin allows for clocks whose rates differ by 10%.
	r.sentAt, r.end = max(r.sentAt, sentAt), max(r.end, sentAt+lease/10*9)
}

// since reports whether the follower has acknowledged a heartbeat that was sent at the given time or later.
func (r *leaseRenewal) since(t time.Duration) bool { return r.end != 0 && r.sentAt >= t }

// forget drops the promises of a follower that has lost its disk, including those whose responses are still under way.
func (r *leaseRenewal) forget(now time.Duration) {
	if !mutant.Is("empty-disk-keeps-lease") {
		*r = leaseRenewal{voidBefore: now}
	}
}

// LeaseEnd returns when this leader's lease expires, or 0 if it has none.
func (n *Node) LeaseEnd() time.Duration {
	if n.role != leader && n.role != elected {
		return 0
	}
	// The leader and any one follower are a majority.
	var longest leaseRenewal
	if len(n.peers) == 0 {
		longest.record(n.now, n.cfg.Lease, n.cfg.Lease)
	}
	for i := range n.peers {
		longest.end = max(longest.end, n.peers[i].renewal.end)
	}
	return longest.end
}

// recordHeartbeat notes how often a peer expects heartbeats.
func (p *peerState) recordHeartbeat(stated time.Duration) {
	p.heartbeat = max(stated, minStatedHeartbeat)
}

// heartbeatInterval returns the time between two heartbeats of a leader. It is the shortest interval of any node, since
// a follower with a shorter lease would otherwise give up on the leader between two heartbeats.
func (c *Config) heartbeatInterval(peers []peerState) time.Duration {
	interval := c.Heartbeat
	for i := range peers {
		if stated := peers[i].heartbeat; stated != 0 { // 0 until the peer is heard from
			interval = min(interval, stated)
		}
	}
	return interval
}
