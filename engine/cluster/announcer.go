package cluster

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/leaderfeed"
	"github.com/mortarmq/mortarmq/protocol"
)

// leaderAnnouncer publishes each new leader for the clients that watch. It belongs to the control loop, except that any
// goroutine may read feed.
type leaderAnnouncer struct {
	feed *leaderfeed.Feed
	self replica.NodeID
	// maxHandoverSilence is the longest silence of a replaced leader that still counts as a handover. It is below the
	// lease, for which a leader that fails is silent before this node supports another.
	maxHandoverSilence time.Duration

	leader        replica.NodeID // the last one announced, or 0
	leaderHeardAt time.Duration
}

func newLeaderAnnouncer(self replica.NodeID, lease time.Duration) *leaderAnnouncer {
	return &leaderAnnouncer{feed: leaderfeed.New(publicNodeID(self)), self: self, maxHandoverSilence: lease * 3 / 4}
}

// publicNodeID returns a node's node_id in the configuration.
func publicNodeID(id replica.NodeID) uint16 { return uint16(id) - 1 }

// setAddrs changes the advertised addresses.
func (a *leaderAnnouncer) setAddrs(nodes []NodeInfo) {
	next := *a.feed.Current()
	next.Leadership.Nodes = make([]protocol.NodeAddr, len(nodes))
	for i, node := range nodes {
		next.Leadership.Nodes[i] = protocol.NodeAddr{NodeID: publicNodeID(node.ID), Addr: node.ClientAddr}
	}
	a.feed.Publish(next.ClusterID, next.Leadership)
}

// onPeerMessage notes that a node is in contact.
func (a *leaderAnnouncer) onPeerMessage(now time.Duration, from replica.NodeID) {
	if from == a.leader {
		a.leaderHeardAt = now
	}
}

// update announces leader if it is new. leader is 0 if none is known, and st has its epoch. Clients that hear this node
// name itself send their requests at once, so it does that only when it serves.
func (a *leaderAnnouncer) update(now time.Duration, leader replica.NodeID, st *NodeStatus) {
	current := a.feed.Current()
	isKnown := current.Leadership.Epoch == uint32(st.Epoch) && current.ClusterID == st.Cluster
	if leader == 0 || isKnown || (leader == a.self && !st.Serving) {
		return
	}
	next := current.Leadership
	next.Epoch, next.LeaderID, next.Flags = uint32(st.Epoch), publicNodeID(leader), 0
	if a.leader == a.self || (a.leader != 0 && now-a.leaderHeardAt < a.maxHandoverSilence) {
		next.Flags = protocol.LeadershipFlagHandover
	}
	a.leader, a.leaderHeardAt = leader, now
	a.feed.Publish(st.Cluster, next)
}

// LeaderFeed returns what this node knows of the leader. Any goroutine may call it.
func (n *Node) LeaderFeed() *leaderfeed.Feed { return n.announcer.feed }
