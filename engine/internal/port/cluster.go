package port

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// Peers sends to the other nodes of the cluster. Any goroutine may call it, and no method blocks. A method that returns
// false has queued nothing.
type Peers interface {
	Message(to replica.NodeID, m *replica.Message) bool
	// Append sends a round, or a probe without a payload. If it returns true, it takes over one reference to owner.
	Append(to replica.NodeID, a *peerwire.Append, payload []byte, owner peerwire.Releaser) bool
	// Flushed sends a follower's acknowledgement, and Reject its rejection of a round. Both only borrow the frame.
	Flushed(to replica.NodeID, f *peerwire.Flushed) bool
	Reject(to replica.NodeID, r *peerwire.Reject) bool
	// Bulk sends a borrowed frame on the bulk lane. payload and owner are as in Append.
	Bulk(to replica.NodeID, f peerwire.BulkFrame, payload []byte, owner peerwire.Releaser) bool
}

// RoundTripMeter is implemented by Peers that measure the network.
type RoundTripMeter interface {
	// RoundTrip returns the latest round-trip time to a node, or 0 if it is unknown.
	RoundTrip(to replica.NodeID) time.Duration
}

// Cluster describes a replica group from one node's point of view. It is immutable.
type Cluster struct {
	Self  replica.NodeID
	Nodes []replica.NodeID // all of them, ascending
	Peers Peers
	// Name returns the name by which operators know a node. Any goroutine may call it.
	Name func(replica.NodeID) string
}

// Alone reports whether the node has no peers.
func (c *Cluster) Alone() bool { return len(c.Nodes) == 1 }

func (c *Cluster) Names(ids []replica.NodeID) []string {
	list := make([]string, len(ids))
	for i, id := range ids {
		list[i] = c.Name(id)
	}
	return list
}
