// Package leaderfeed passes a cluster node's knowledge of the leader to those in its process who wait for a change: the
// client port, and the Go clients of the gateways.
package leaderfeed

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// State is one value of a Feed. It never changes.
type State struct {
	ClusterID  [16]byte
	Leadership protocol.Leadership

	replaced chan struct{}
}

// Replaced returns a channel that is closed when the Feed has a newer State.
func (s *State) Replaced() <-chan struct{} { return s.replaced }

// Feed holds the current State. One goroutine publishes, and any may read.
type Feed struct{ current atomic.Pointer[State] }

// New returns the Feed of a node that knows no leader yet.
func New(nodeID uint16) *Feed {
	f := new(Feed)
	f.Publish([16]byte{}, protocol.Leadership{NodeID: nodeID})
	return f
}

// Current returns the latest State.
func (f *Feed) Current() *State { return f.current.Load() }

// Publish replaces the State. It keeps leadership.Nodes, and does not block.
func (f *Feed) Publish(clusterID [16]byte, leadership protocol.Leadership) {
	next := &State{ClusterID: clusterID, Leadership: leadership, replaced: make(chan struct{})}
	if previous := f.current.Swap(next); previous != nil {
		close(previous.replaced)
	}
}
