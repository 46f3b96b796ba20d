package api

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// KafkaClusterMembership returns the replica group's state as a member of a Kafka cluster of several replica groups. It
// returns nil if the replica group is not a member of one.
func KafkaClusterMembership(v *engine.View) *kafkahome.State {
	if v.Registry == nil || v.Registry.KafkaHome().Own() == nil {
		return nil
	}
	return v.Registry.KafkaHome()
}

// IsSecondary reports whether the replica group is a secondary: it only stores partitions, and the home replica group
// does all coordination.
func IsSecondary(v *engine.View) bool { return KafkaClusterMembership(v).IsSecondary() }

// IsKnownNonCoordinator reports whether this node knows that another node coordinates all groups and transactions. That
// is so on a follower that knows its leader, and on every node of a secondary.
func IsKnownNonCoordinator(v *engine.View) bool {
	return (v.Engine == nil && v.Leader >= 0) || IsSecondary(v)
}

// IsTopicVisible reports whether Kafka clients can use a local topic.
func IsTopicVisible(r *port.Registry, t *port.Topic) bool {
	switch s := r.KafkaHome(); {
	case !ValidTopic(t.Name):
		return false
	case t.Route == nil:
		return !s.IsSecondary()
	default:
		return s.Own() != nil && s.Cluster.Serves(&t.Route.TopicRoute) && t.Route.State == protocol.RouteActive
	}
}

// TotalPartitionCount returns how many partitions Kafka clients see in a topic, in all replica groups.
func TotalPartitionCount(t *port.Topic) int32 {
	if t.Route != nil {
		return int32(t.Route.Partitions())
	}
	return int32(t.Partitions)
}

// OwnsPartitionCount reports whether this replica group, the home, decides how many partitions the spread topic t has.
// It does if the first placement of the topic's route names this replica group's cluster id. A home that was restored
// from a backup has another id until the controller updates the route, and may lack partitions that were added after
// the backup.
func OwnsPartitionCount(v *engine.View, t *port.Topic) bool {
	return t.Route.Shares[0].ClusterID == v.ClusterID
}

// IsPendingRestoredHome reports whether the replica group is a restored copy of the home that has not yet replaced the
// original. Such a copy cannot be sure of any topic's partition count, because any topic may have been created or
// turned into a spread topic since the backup.
func IsPendingRestoredHome(v *engine.View) bool {
	s := KafkaClusterMembership(v)
	return s.IsHome() && !s.Includes(v.ClusterID)
}

// PlacementPartitionBase returns the number by which Kafka clients know the first partition of t that this replica
// group stores. It is 0 unless t is a spread topic.
func PlacementPartitionBase(t *port.Topic) int32 {
	if t.Route != nil {
		return int32(t.Route.FirstPartition(t.Route.Local))
	}
	return 0
}

// LocalPartition converts a partition number that Kafka clients use to the partition's number in the local topic t,
// which may be nil. For a spread topic, the result is valid only if Call.HoldsPartition is true.
func LocalPartition(t *port.Topic, partition int32) uint16 {
	if t != nil {
		partition -= PlacementPartitionBase(t)
	}
	return uint16(partition)
}

// HoldsPartition reports whether this replica group stores the given partition of the spread topic t. A copy that was
// restored from a backup holds no partition until the route names its cluster id.
func (c *Call) HoldsPartition(t *port.Topic, partition int32) bool {
	share, _, ok := t.Route.Locate(int(partition))
	return ok && share == t.Route.Local && t.Route.Shares[share].ClusterID == c.View.ClusterID
}

// BrokerID returns the id under which Kafka clients know a node of this replica group.
func (c *Call) BrokerID(node int32) int32 {
	if s := KafkaClusterMembership(&c.View); s != nil {
		return s.Own().BrokerID(node)
	}
	return node
}

// LeaderEpochBase returns the number that is added to the replica group's leader epochs before Kafka clients see them.
func (c *Call) LeaderEpochBase() uint32 {
	if s := KafkaClusterMembership(&c.View); s != nil {
		return s.Own().EpochBase()
	}
	return 0
}

// LeaderEpoch returns the leader epoch as Kafka clients see it.
func (c *Call) LeaderEpoch() uint32 { return c.View.Epoch + c.LeaderEpochBase() }

// findSpreadTopic finds a spread topic for Call.Topic, or returns the error code. A secondary uses it for every topic
// name.
func (c *Call) findSpreadTopic(name string) (*port.Topic, int16) {
	r := c.View.Registry
	s, route := KafkaClusterMembership(&c.View), r.Route(name)
	t, stored := r.ByName(name)
	switch {
	case route != nil && (s == nil || !s.Cluster.Serves(&route.TopicRoute)):
		return nil, ErrInvalidTopic // Kafka clients do not retry after this code
	case stored && IsTopicVisible(r, t) && (s.IsHome() || s.Includes(c.View.ClusterID)):
		return t, 0
	case s.IsSecondary(): // only the home may report a topic as unknown
		return nil, ErrNotLeaderOrFollower
	case route.State == protocol.RouteDeleting && c.View.Writable:
		return nil, ErrUnknownTopicOrPartition
	}
	return nil, ErrLeaderNotAvailable
}

// LocalTopicID returns the Kafka topic id of a local topic. A secondary knows only the ids that its home has sent it,
// and returns zero for other topics.
func LocalTopicID(v *engine.View, t *port.Topic) [16]byte {
	switch s := KafkaClusterMembership(v); {
	case !s.IsSecondary():
		return DeriveTopicID(KafkaClusterID(v), t)
	case t.Route == nil:
		return [16]byte{}
	default:
		return s.Directory.Find(t.Route.ID).ID
	}
}
