// Package membership is the state machine of one group under Kafka's classic group protocol.
//
// It is pure: time and member ids come from the caller. JoinGroup and SyncGroup may have to wait for other members, so
// the caller collects their responses with Group.TakeReplies. Members compute the assignment themselves, so eager and
// cooperative rebalancing look the same here.
//
//	Empty, Stable or CompletingRebalance -- a member joins, leaves, expires or changes its metadata --> PreparingRebalance
//	PreparingRebalance -- all have joined, or the rebalance timeout ends; the generation rises --> CompletingRebalance, or Empty
//	CompletingRebalance -- the leader's SyncGroup --> Stable
//
// A static member, one with an instance id, can restart within its session timeout without a rebalance. It gets a new
// member id, and the old one is fenced.
package membership

import (
	"math"
	"time"
)

// Limits of a group.
const (
	// MaxMembers bounds the members of a group, counting the member ids that were issued and are not in use yet.
	MaxMembers = 1000
	// MaxProtocols is how many protocols (assignors) a member may offer.
	MaxProtocols = 32
	// MaxGroupBytes bounds the names, metadata and assignments of a group's members.
	MaxGroupBytes = 32 << 20

	MinSessionTimeout = time.Second
	MaxSessionTimeout = 30 * time.Minute
	// MaxRebalanceTimeout is the longest rebalance timeout. A member that asks for more gets this one.
	MaxRebalanceTimeout = 24 * time.Hour
)

// InitialRebalanceDelay is how long the first rebalance of an empty group waits for more members after each arrival.
// Members that start together then need only one rebalance.
const InitialRebalanceDelay = 500 * time.Millisecond

// Never is the deadline of a group that waits for nothing.
const Never = time.Duration(math.MaxInt64)

// Code is a Kafka error code.
type Code int16

// The codes that a group responds with.
const (
	OK                    Code = 0
	UnknownServerError    Code = -1
	IllegalGeneration     Code = 22
	InconsistentProtocol  Code = 23
	UnknownMember         Code = 25
	InvalidSessionTimeout Code = 26
	RebalanceInProgress   Code = 27
	MemberIDRequired      Code = 79
	GroupFull             Code = 81
	FencedInstance        Code = 82
)

// State is the phase of a group.
type State uint8

// The states; see the package comment.
const (
	Empty State = iota
	PreparingRebalance
	CompletingRebalance
	Stable
)

// String returns Kafka's name of the state.
func (s State) String() string {
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable"}[s]
}

// MemoryBudget is the memory that several groups share, in bytes.
type MemoryBudget struct{ Used, Limit int }

// Ticket is a number that the caller gives to a Join or Sync request, and that the request's Reply repeats. It must not
// be 0.
type Ticket uint64

// Identity names a member. InstanceID is empty unless the member is static.
type Identity struct{ MemberID, InstanceID string }

// Protocol is an assignor that a member supports, with the member's opaque input to it.
type Protocol struct {
	Name     string
	Metadata []byte
}

// JoinRequest is a JoinGroup request. The group keeps references to its slices, so the caller must not modify them.
type JoinRequest struct {
	Ticket Ticket
	Identity
	// NewMemberID is a unique id for the member, used if MemberID is empty.
	NewMemberID string
	// RequireMemberID is set from version 4 of the request. A new member without an instance id is then only given its
	// id, and must join again with it, so that retries of its first request do not add members.
	RequireMemberID bool
	// CanSkipAssignment is set if the client understands Reply.SkipAssignment, as it does from version 9 of the
	// request.
	CanSkipAssignment bool

	ClientID, Host string
	User           string // for statistics; it is not stored
	ProtocolType   string
	// Protocols are in the member's order of preference.
	Protocols []Protocol
	// Topics is the sorted subscription, or nil if the metadata does not reveal it.
	Topics []string

	SessionTimeout, RebalanceTimeout time.Duration
}

// SyncRequest is a SyncGroup request. The group keeps the assignments.
type SyncRequest struct {
	Ticket Ticket
	Identity
	Generation int32
	// ProtocolType and Protocol are checked unless they are empty.
	ProtocolType, Protocol string
	// Assignments has each member's assignment, by member id. It is ignored unless the sender is the leader.
	Assignments map[string][]byte
}

// Reply responds to a Join or a Sync. Its byte slices are shared and never modified.
type Reply struct {
	Ticket                 Ticket
	Code                   Code
	ProtocolType, Protocol string

	// These fields are set in the reply to a Join. Only the leader gets Members.
	MemberID, LeaderMemberID string
	Generation               int32
	Members                  []Member
	SkipAssignment           bool

	// Assignment is set in the reply to a Sync.
	Assignment []byte
}

// Member describes a member. Metadata is what the member sent for the protocol that the group has chosen.
type Member struct {
	Identity
	ClientID, Host, User string
	Metadata, Assignment []byte
}
