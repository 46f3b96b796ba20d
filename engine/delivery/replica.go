package delivery

import (
	"errors"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Replica is the state that a cluster node shares with its delivery loops, mainly for reads on followers. It stays the
// same when the node reopens its engine. Any goroutine may use it. On a standalone broker the pointer is nil, and Role
// may be called on a nil pointer.
type Replica struct {
	// Addrs are the nodes' advertised client addresses, this one's first. The slice is immutable.
	Addrs atomic.Pointer[[]string]
	// OffloadBytes is the traffic per second at which a loop starts to ask consumers to fetch their backlogs from
	// followers; 0 means never. It is immutable.
	OffloadBytes int64

	// FetchedBytes counts the bytes sent for FETCH as a follower. Detached counts the SUB requests with SubFlagFollower
	// that were served. A consumer sends one to continue without a leader.
	FetchedBytes, Detached atomic.Uint64
	// Referred counts the messages that consumers fetched from a follower at this leader's request. Timeouts counts how
	// often such a request ended because the consumer reported nothing in time.
	Referred, Timeouts atomic.Uint64

	// Replaceable is set while another node can be expected to have an intact copy of data that is damaged on this
	// node.
	Replaceable atomic.Bool
	// During a planned leadership transfer, HandingOver is set on the old leader and TakingOver on the new one.
	HandingOver, TakingOver atomic.Bool
	// HoldsLease reports whether the leader lease is valid at this moment. It is nil if no other node can lead.
	HoldsLease atomic.Pointer[func() bool]

	role atomic.Uint32 // the protocol.NodeRole plus 1, or 0 if the node serves no reads
}

// SetRole records the node's role, and whether its data is fit to be read.
func (r *Replica) SetRole(role protocol.NodeRole, readable bool) {
	if readable {
		r.role.Store(uint32(role) + 1)
	} else {
		r.role.Store(0)
	}
}

// leaseHasEnded reports whether the leader lease has expired, so that another node may have become the leader. After
// the process was suspended, it shows the expiry sooner than State.FrozenReason does. r may be nil.
func (r *Replica) leaseHasEnded() bool {
	if r == nil {
		return false
	}
	holds := r.HoldsLease.Load()
	return holds != nil && !(*holds)()
}

// quarantineErrorCode returns the response code for a read of a quarantined partition. If another node may have an
// intact copy, the code makes the client retry there. Otherwise it is CodeInternal.
func (r *Replica) quarantineErrorCode() protocol.ErrorCode {
	switch role, _ := r.Role(); {
	case r == nil || !r.Replaceable.Load():
		return protocol.CodeInternal
	case role == protocol.NodeLeading:
		return protocol.CodeReadOnlyDegraded
	}
	return protocol.CodeCatchupRequired
}

// corruptionErrorCode returns the response code for a read that has failed with wal.ErrCorrupt. If a file is damaged,
// the partition will be quarantined, and another node may be able to serve it. Any other corruption is the same on
// every node, so the code is CodeInternal.
func (r *Replica) corruptionErrorCode(err error) protocol.ErrorCode {
	if c := (*wal.CorruptionError)(nil); errors.As(err, &c) && c.Path != "" {
		return r.quarantineErrorCode()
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
