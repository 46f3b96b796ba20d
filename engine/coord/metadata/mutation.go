package metadata

import "github.com/mortarmq/mortarmq/protocol"

// Type is the type byte of a mutation.
type Type uint8

// The mutation types. Their numbers are stored on disk, so never change or reuse one.
const (
	TypeTopicCreated Type = iota + 1
	TypeTopicDeleted
	TypeGroupCreated
	TypeGroupDeleted
	TypeMemberJoined
	TypeMemberLeft
	TypeAssigned
	TypeLeaderChanged
	TypeGroupChanged
	TypeTopicChanged
	TypeTopicTrimmed
	TypeFeatureLevel
	TypeTopicIDsReleased
	TypeRouteChanged
	TypeDefinitionStamped
	TypeWriteFence
	TypeTopicGrown
	TypeKafkaHomeChanged
	TypeGroupDeclared
)

func (t Type) String() string {
	switch t {
	case TypeWriteFence:
		return "write fence"
	case TypeTopicGrown:
		return "topic grown"
	case TypeKafkaHomeChanged:
		return "Kafka home changed"
	case TypeTopicCreated:
		return "topic created"
	case TypeTopicDeleted:
		return "topic deleted"
	case TypeGroupCreated:
		return "group created"
	case TypeGroupDeleted:
		return "group deleted"
	case TypeMemberJoined:
		return "member joined"
	case TypeMemberLeft:
		return "member left"
	case TypeAssigned:
		return "assigned"
	case TypeLeaderChanged:
		return "leader changed"
	case TypeGroupChanged:
		return "group changed"
	case TypeGroupDeclared:
		return "group declared"
	case TypeTopicChanged:
		return "topic changed"
	case TypeTopicTrimmed:
		return "topic trimmed"
	case TypeFeatureLevel:
		return "feature level"
	case TypeTopicIDsReleased:
		return "topic ids released"
	case TypeRouteChanged:
		return "route changed"
	case TypeDefinitionStamped:
		return "definition stamped"
	default:
		return "unknown"
	}
}

// Mutation is one change of the metadata, such as *TopicCreated. Each Type has one implementation. A mutation is
// immutable once it is proposed or applied.
type Mutation interface {
	Type() Type
	appendFields(dst []byte) []byte
}

// TopicCreated adds a topic. Its id is above all earlier ones, or was released by TopicIDsReleased.
type TopicCreated struct {
	Topic      uint16
	Partitions uint16
	Name       string
	Settings   TopicSettings
}

// TopicDeleted removes a topic and the groups that read it. The name can be reused at once. The id can be reused only
// after a TopicIDsReleased.
type TopicDeleted struct{ Topic uint16 }

// GroupCreated adds a consumer group to a topic. The same name on another topic is another group with its own id. Ids
// are assigned in ascending order. After MaxGroupID, those of deleted groups are reused.
type GroupCreated struct {
	Group    uint16
	Topic    uint16
	Policy   protocol.StartPolicy
	Name     string
	Settings GroupSettings
	Implicit bool // see Group.Implicit
}

// GroupDeleted removes a group.
type GroupDeleted struct{ Group uint16 }

// MemberJoined adds a member; MembershipEpoch is the group's epoch after it. Member ids of a group ascend and are never
// used twice.
type MemberJoined struct {
	Group           uint16
	Member          uint64
	MembershipEpoch uint32
}

// MemberLeft removes a member, and clears it as the owner or target of any partition.
type MemberLeft struct {
	Group           uint16
	Member          uint64
	MembershipEpoch uint32
}

// Assigned is the mutation that changes which members own a group's partitions, or should own them next (see
// Part.Target). If it only completes handovers that were decided earlier, AssignmentEpoch is the group's current epoch.
// If it sets new targets, AssignmentEpoch is one higher.
type Assigned struct {
	Group           uint16
	MembershipEpoch uint32
	AssignmentEpoch uint32
	// Parts is sorted by partition.
	Parts []AssignedPart
}

// AssignedPart gives a partition to a member. If OwnershipEpoch is 0, the member only becomes the intended owner
// (Part.Target), and the present owner keeps the partition until it has given it up. Otherwise the member becomes the
// owner under that epoch, which is higher than any that the group has used before.
type AssignedPart struct {
	Partition      uint16
	Member         uint64
	OwnershipEpoch uint64
}

// LeaderChanged records that Node has become the leader. The new leader epoch is that of the log record which carries
// this mutation. LeaderChanged is the first mutation of every leader, and of a standalone node after each start.
type LeaderChanged struct{ Node uint16 }

// GroupChanged replaces a group's settings.
type GroupChanged struct {
	Group    uint16
	Settings GroupSettings
}

// TopicChanged replaces a topic's settings.
type TopicChanged struct {
	Topic    uint16
	Settings TopicSettings
}

// TopicTrimmed removes the oldest messages of some partitions.
type TopicTrimmed struct {
	Topic uint16
	// Parts is sorted by partition.
	Parts []TrimmedPart
}

// TrimmedPart is a partition whose messages before First are removed.
type TrimmedPart struct {
	Partition uint16
	First     uint64
}

// Type returns TypeTopicCreated.
func (*TopicCreated) Type() Type { return TypeTopicCreated }

// Type returns TypeTopicDeleted.
func (*TopicDeleted) Type() Type { return TypeTopicDeleted }

// Type returns TypeGroupCreated.
func (*GroupCreated) Type() Type { return TypeGroupCreated }

// Type returns TypeGroupDeleted.
func (*GroupDeleted) Type() Type { return TypeGroupDeleted }

// Type returns TypeMemberJoined.
func (*MemberJoined) Type() Type { return TypeMemberJoined }

// Type returns TypeMemberLeft.
func (*MemberLeft) Type() Type { return TypeMemberLeft }

// Type returns TypeAssigned.
func (*Assigned) Type() Type { return TypeAssigned }

// Type returns TypeLeaderChanged.
func (*LeaderChanged) Type() Type { return TypeLeaderChanged }

// Type returns TypeGroupChanged.
func (*GroupChanged) Type() Type { return TypeGroupChanged }

// Type returns TypeTopicChanged.
func (*TopicChanged) Type() Type { return TypeTopicChanged }

// Type returns TypeTopicTrimmed.
func (*TopicTrimmed) Type() Type { return TypeTopicTrimmed }
