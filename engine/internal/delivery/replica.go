package delivery

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
)

// Replica is what a cluster node shares with its delivery loops about reads on followers. It outlives a reopening of the engine. Any goroutine
// may use it. A standalone broker has none; Role accepts that.
type Replica struct {
	// Addrs are the nodes' advertised client addresses, this one's first. The slice is immutable.
	Addrs atomic.Pointer[[]string]
	// OffloadBytes is the traffic of a loop per second from which it refers backlogs to followers; 0 means never. Immutable.
	OffloadBytes int64

	// FetchedBytes counts the records sent for FETCH while standing by, Detached the SUBs with SubFlagFollower that were served.
	FetchedBytes, Detached atomic.Uint64
	// Referred counts the messages delivered with MSG_REF, Timeouts the referrals that ended because the client reported nothing in time.
	Referred, Timeouts atomic.Uint64

	role atomic.Uint32 // protocol.NodeRole plus 1; 0: no reads
}

// SetRole records the node's role, and whether its data is fit to be read.
func (r *Replica) SetRole(role protocol.NodeRole, readable bool) {
	if readable {
		r.role.Store(uint32(role) + 1)
	} else {
		r.role.Store(0)
	}
}

// Role returns the node's role. An unreadable node counts as following.
func (r *Replica) Role() (role protocol.NodeRole, readable bool) {
	if r == nil {
		return protocol.NodeLeading, true
	}
	if v := r.role.Load(); v > 0 {
		return protocol.NodeRole(v - 1), true
	}
	return protocol.NodeFollowing, false
}
