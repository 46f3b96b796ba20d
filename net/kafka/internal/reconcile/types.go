// Package reconcile is the state machine of one group under Kafka's consumer protocol (KIP-848).
//
// The group computes a target assignment, and each heartbeat moves one member towards it. A member first gives up the
// partitions that are not in its target. It then gets the target's epoch, and each of its new partitions once no other
// member holds it.
//
// The package is pure: time and topics come from the caller. The caller must store Group.TakeChanges, in their order,
// before it sends any later reply.
package reconcile

import (
	"bytes"
	"cmp"
	"math"
	"time"
)

// Limits of a group.
const (
	MaxMembers = 1000
	// MaxPartitions bounds the partitions of all subscribed topics.
	MaxPartitions = 100_000
	// MaxMemberBytes bounds the estimated memory of one member, which includes the names of its topics. MaxGroupBytes
	// bounds the estimated memory of the whole group.
	MaxMemberBytes = 1 << 20
	MaxGroupBytes  = 32 << 20
)

// The bytes that a member, a name and a partition count towards the limits, in addition to the length of their strings.
// Each figure is larger than the stored size.
const (
	memberOverhead    = 1024
	nameOverhead      = 32
	partitionOverhead = 128
)

// A group larger than largeGroupBytes computes its target at most once per largeGroupTargetInterval, so that many
// members that join together cause only a few computations.
const (
	largeGroupBytes          = 2 << 20
	largeGroupTargetInterval = time.Second
)

// The epochs with which a member joins and leaves. A static member leaves with TemporaryLeaveEpoch to keep its
// partitions.
const (
	JoinEpoch           int32 = 0
	LeaveEpoch          int32 = -1
	TemporaryLeaveEpoch int32 = -2
)

// Never is the deadline of a group without members.
const Never = time.Duration(math.MaxInt64)

// Code is a Kafka error code.
type Code int16

// The codes that a group responds with.
const (
	OK                   Code = 0
	IllegalGeneration    Code = 22
	InconsistentProtocol Code = 23
	UnknownMember        Code = 25
	RebalanceInProgress  Code = 27
	GroupFull            Code = 81
	FencedInstance       Code = 82
	FencedEpoch          Code = 110
	UnreleasedInstance   Code = 111
	StaleEpoch           Code = 113
)

// State is Kafka's name for the phase of a group.
type State string

// A group is Assigning until a heartbeat computes its target assignment, and Reconciling until all members have reached
// it.
const (
	Empty       State = "Empty"
	Assigning   State = "Assigning"
	Reconciling State = "Reconciling"
	Stable      State = "Stable"
)

// MemoryBudget is the memory that several groups share, in bytes.
type MemoryBudget struct{ Used, Limit int }

// Fits reports whether n more bytes may be used.
func (b *MemoryBudget) Fits(n int) bool { return n <= 0 || b.Used+n <= b.Limit }

// Partition identifies a partition by Kafka's topic id and its index in the topic.
type Partition struct {
	TopicID [16]byte
	Index   int32
}

// Compare orders partitions by topic, then by index.
func (p Partition) Compare(q Partition) int {
	if p.TopicID == q.TopicID {
		return cmp.Compare(p.Index, q.Index)
	}
	return bytes.Compare(p.TopicID[:], q.TopicID[:])
}

// Topic is a topic that can be assigned.
type Topic struct {
	ID             [16]byte
	PartitionCount int32
}

// TopicSource is an immutable set of topics. Its dynamic type must be comparable, because a group looks up its topics
// again whenever it is given a different value.
type TopicSource interface {
	Find(name string) (Topic, bool)
}

// HeartbeatContext holds what a heartbeat depends on besides the request: the current topics and the group's session
// timeout.
type HeartbeatContext struct {
	Topics TopicSource
	// SessionTimeout does not apply to classic members, which have their own.
	SessionTimeout time.Duration
}

// Client describes the sender of a heartbeat.
type Client struct{ ClientID, Host, User string }

// Heartbeat is a member's request. A field that is nil, an empty string or a zero duration keeps its previous value.
// The group keeps references to the slices, so the caller must not modify them.
type Heartbeat struct {
	MemberID, InstanceID string
	Epoch                int32
	Client
	Rack, Assignor   string
	RebalanceTimeout time.Duration
	// SubscribedTopics is sorted and has no duplicates.
	SubscribedTopics []string
	TopicPattern     *string
	// MatchedTopics has the sorted topics that match MatchedPattern and that the user may consume. It is ignored if
	// MatchedPattern is not the member's current pattern.
	MatchedTopics  []string
	MatchedPattern string
	// OwnedPartitions has the partitions that the member is using.
	OwnedPartitions map[Partition]bool
	// Classic is set only for Group.ClassicJoin.
	Classic *ClassicSettings
}

// isFullRequest reports whether the request has all its fields set. A client sends such a request after an error or a
// timeout.
func (h *Heartbeat) isFullRequest() bool {
	return h.RebalanceTimeout != 0 && (h.SubscribedTopics != nil || h.TopicPattern != nil) && h.OwnedPartitions != nil
}

// Reply responds to a Heartbeat.
type Reply struct {
	Code  Code
	Epoch int32
	// Assignment is sorted. It is nil if the member already has it.
	Assignment []Partition
}

// MemberChange is a member to store, or to delete if Member is nil. Member is valid until the next call to the group.
type MemberChange struct {
	MemberID string
	Member   *Member
}
