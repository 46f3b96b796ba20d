package delivery

import (
	"errors"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Replica is the state that a cluster node shares with its delivery loops, mainly for reads on followers. It outlives a
// reopening of the engine. Any goroutine may use it. It is nil on a standalone broker, which Role accepts.
type Replica struct {
	// Addrs are the nodes' advertised client addresses, this one's first. The slice is immutable.
	Addrs atomic.Pointer[[]string]
	// OffloadBytes is the traffic per second at which a loop starts to refer backlogs to followers; 0 means never. It
	// is immutable.
	OffloadBytes int64

	// FetchedBytes counts the bytes sent for FETCH as a follower. Detached counts the SUBs with SubFlagFollower that
	// were served.
	FetchedBytes, Detached atomic.Uint64
	// Referred counts the messages delivered with MSG_REF, Timeouts the referrals that ended because the client
	// reported nothing in time.
	Referred, Timeouts atomic.Uint64

	// Replaceable is set while another node can be expected to serve what is damaged here.
	Replaceable atomic.Bool
	// HandingOver and TakingOver are the two sides of a planned leadership transfer.
	HandingOver, TakingOver atomic.Bool
	// HoldsLease reports whether the leader lease is valid at this moment. It is nil if no other node can lead.
	HoldsLease atomic.Pointer[func() bool]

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

// leaseHasEnded reports whether another node may lead by now. After a pause of the process, that is so before
// State.Frozen says it. r may be nil.
func (r *Replica) leaseHasEnded() bool {
	if r == nil {
		return false
	}
	holds := r.HoldsLease.Load()
	return holds != nil && !(*holds)()
}

// quarantineCode returns the response code for a read of a quarantined partition. It sends the client to another node
// for as long as one may have the partition.
func (r *Replica) quarantineCode() protocol.ErrorCode {
	switch role, _ := r.Role(); {
	case r == nil || !r.Replaceable.Load():
		return protocol.CodeInternal
	case role == protocol.NodeLeading:
		return protocol.CodeReadOnlyDegraded
	}
	return protocol.CodeCatchupRequired
}

// damageCode returns the response code for a read that has failed with wal.ErrCorrupt. Only damage in a file leads to a
// quarantine; anything else is the same on every node.
func (r *Replica) damageCode(err error) protocol.ErrorCode {
	if c := (*wal.CorruptionError)(nil); errors.As(err, &c) && c.Path != "" {
		return r.quarantineCode()
	}
	return protocol.CodeInternal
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
