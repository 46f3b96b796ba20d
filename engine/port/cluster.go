package port

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// Peers sends to the other nodes of the cluster. Any goroutine may call it, and no method blocks. A method that returns
// false has queued nothing.
type Peers interface {
	Message(to replica.NodeID, m *replica.Message) bool
	// Append sends a round. With a nil payload it sends a probe, which carries only log positions. If it returns true,
	// it takes over one reference to owner.
	Append(to replica.NodeID, a *peerwire.Append, payload []byte, owner peerwire.Releaser) bool
	// Flushed sends a follower's acknowledgement, and Reject its rejection of a round. Neither keeps the frame after it
	// returns.
	Flushed(to replica.NodeID, f *peerwire.Flushed) bool
	Reject(to replica.NodeID, r *peerwire.Reject) bool
	// Bulk sends f on the connection for bulk transfers, such as catch-ups. It does not keep f after it returns. If it
	// returns true, it takes over one reference to owner, which owns payload.
	Bulk(to replica.NodeID, f peerwire.BulkFrame, payload []byte, owner peerwire.Releaser) bool
}

// ScatterSender is implemented by Peers that can send a round without having its payload in one piece.
type ScatterSender interface {
	// AppendScattered is like Peers.Append. If it returns true, it takes over one reference to payload.
	AppendScattered(to replica.NodeID, a *peerwire.Append, payload peerwire.ScatteredPayload) bool
}

// RoundTripMeter is implemented by Peers that measure the network.
type RoundTripMeter interface {
	// RoundTrip returns the latest round-trip time to a node, or 0 if it is unknown.
	RoundTrip(to replica.NodeID) time.Duration
}

// BulkMeter is implemented by Peers that see a frame arrive before it is complete.
type BulkMeter interface {
	// SinceBulkData returns how long ago bytes of a payload last arrived on the bulk connection from a node.
	SinceBulkData(from replica.NodeID) time.Duration
}

// Cluster describes a replica group from one node's point of view. It is immutable.
type Cluster struct {
	Self  replica.NodeID
	Nodes []replica.NodeID // all of them, ascending
	Peers Peers
	// NodeName returns the name by which operators know a node. Any goroutine may call it.
	NodeName func(replica.NodeID) string
}

// Alone reports whether the node has no peers.
func (c *Cluster) Alone() bool { return len(c.Nodes) == 1 }

func (c *Cluster) NodeNames(ids []replica.NodeID) []string {
	list := make([]string, len(ids))
	for i, id := range ids {
		list[i] = c.NodeName(id)
	}
	return list
}
