package engine

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/replica"
)

// SetClientAddrs changes the addresses that clients are redirected to. nodes must have the ids of NodeOptions.Nodes. Any goroutine.
func (n *Node) SetClientAddrs(nodes []NodeInfo) {
	nodes = slices.Clone(nodes)
	n.do(func() { n.setClientAddrs(nodes) })
}

func (n *Node) setClientAddrs(nodes []NodeInfo) {
	hints := make(map[replica.NodeID]*hint, len(nodes))
	addrs := []string{""} // this node's comes first
	for _, info := range nodes {
		hints[info.ID] = &hint{n.nameOf(info.ID), info.ClientAddr}
		if old := n.nodes[info.ID]; old != nil {
			n.leader.CompareAndSwap(old, hints[info.ID])
		}
		if info.ID == n.opts.Self {
			addrs[0] = info.ClientAddr
		} else {
			addrs = append(addrs, info.ClientAddr)
		}
	}
	n.nodes = hints
	n.reads.shared.Addrs.Store(&addrs)
}

// nameOf returns what operators call a node; any goroutine.
func (n *Node) nameOf(id replica.NodeID) string { return n.opts.Name(id) }

func names(name func(replica.NodeID) string, ids []replica.NodeID) []string {
	list := make([]string, len(ids))
	for i, id := range ids {
		list[i] = name(id)
	}
	return list
}
