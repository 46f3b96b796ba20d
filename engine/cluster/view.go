package cluster

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// View is Engine.View for a cluster node, whatever its role.
func (n *Node) View() engine.View {
	st, id := n.Status(), n.Handshake()
	v := engine.View{Engine: n.servingEngine.Load(), Leader: -1, Epoch: uint32(st.Epoch), ClusterID: id.ClusterID}
	v.Refilling, v.FeatureLevel, v.Clock = st.Refilling, id.FeatureLevel, n.clusterTimekeeper.Clock()
	if v.Engine != nil {
		v.Registry = v.Engine.Control().Coordinator.Registry()
		// After a pause the status is stale, and only the clock says whether the lease has outlasted it.
		leased := int64(n.now()) < n.leaderLeaseEnd.Load() || (n.cluster.Alone() && !st.Frozen)
		v.Writable = st.Serving && leased && v.Registry.FeatureLevel() >= id.FeatureLevel
	} else if e := n.engine.Load(); e != nil {
		v.Registry = e.Control().Coordinator.Registry()
		if n.followerReadState.inSync.Load() && !st.Frozen {
			v.Follower = e
		}
	}
	for _, node := range n.cluster.Nodes {
		if n.nameOf(node) == st.ReferralName && (node != n.opts.Self || v.Writable) {
			v.Leader = int(node) - 1
		}
	}
	return v
}

// Handshake is Engine.Handshake for a cluster node, whatever its role.
func (n *Node) Handshake() protocol.ConnectResult {
	r := n.identity.ConnectResult()
	r.Features |= protocol.FeatureFollowerReads | protocol.FeatureTransfer
	return r
}

// TopicByID is Engine.TopicByID for a cluster node, whatever its role.
func (n *Node) TopicByID(id uint16) (*port.Topic, bool) {
	if e := n.engine.Load(); e != nil {
		return e.TopicByID(id)
	}
	return nil, false
}
