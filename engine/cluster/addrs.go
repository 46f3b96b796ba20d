package cluster

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// SetClientAddrs changes the addresses that clients are redirected to. nodes must have the ids of NodeOptions.Nodes.
// Any goroutine may call it.
func (n *Node) SetClientAddrs(nodes []NodeInfo) {
	nodes = slices.Clone(nodes)
	n.runOnLoop(func() { n.setClientAddrs(nodes) })
}

func (n *Node) setClientAddrs(nodes []NodeInfo) {
	hints := make(map[replica.NodeID]*nodeClientAddress, len(nodes))
	addrs := []string{""} // index 0 is reserved for this node's address
	for _, info := range nodes {
		hints[info.ID] = &nodeClientAddress{n.nameOf(info.ID), info.ClientAddr}
		if old := n.clientAddrsByNode[info.ID]; old != nil {
			n.leaderAddr.CompareAndSwap(old, hints[info.ID])
		}
		if info.ID == n.opts.Self {
			addrs[0] = info.ClientAddr
		} else {
			addrs = append(addrs, info.ClientAddr)
		}
	}
	n.clientAddrsByNode = hints
	n.announcer.setAddrs(nodes)
	n.followerReadState.deliveryReplicaState.Addrs.Store(&addrs)
}

func (n *Node) nameOf(id replica.NodeID) string { return n.opts.Name(id) }

// nodeClientAddress identifies the node that clients are redirected to.
type nodeClientAddress struct {
	name string // as operators know the node
	addr string // its client port
}

// String returns the text of a CodeStaleLeaderEpoch error, from which client libraries read the leader's address.
func (h *nodeClientAddress) String() string { return fmt.Sprintf("leader=%s %s", h.name, h.addr) }

// notLeaderRefusal returns the refusal of a node that does not lead. It names the leader if that is known.
func notLeaderRefusal(h *nodeClientAddress) *port.Refusal {
	if h == nil || h.addr == "" {
		return port.NewRefusal(protocol.CodeStaleLeaderEpoch, port.NoLeaderText)
	}
	return port.NewRefusal(protocol.CodeStaleLeaderEpoch, h.String())
}
