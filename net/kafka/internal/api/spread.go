package api

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Membership returns the replica group's part in a Kafka cluster of several, or nil if it has none.
func Membership(v *engine.View) *kafkahome.State {
	if v.Registry == nil || v.Registry.KafkaHome().Own() == nil {
		return nil
	}
	return v.Registry.KafkaHome()
}

// Secondary reports whether the replica group only stores partitions, and leaves all else to its home.
func Secondary(v *engine.View) bool { return Membership(v).IsSecondary() }

// CoordinatesNothing reports whether the node knows that another one coordinates all groups and transactions.
func CoordinatesNothing(v *engine.View) bool {
	return (v.Engine == nil && v.Leader >= 0) || Secondary(v)
}

// Visible reports whether Kafka clients can use a local topic.
func Visible(r *coord.Registry, t *coord.Topic) bool {
	switch s := r.KafkaHome(); {
	case !ValidTopic(t.Name):
		return false
	case t.Route == nil:
		return !s.IsSecondary()
	default:
		return s.Own() != nil && s.Cluster.Serves(&t.Route.TopicRoute) && t.Route.State == protocol.RouteActive
	}
}

// Partitions returns how many partitions Kafka clients see in a topic, in all replica groups.
func Partitions(t *coord.Topic) int32 {
	if t.Route != nil {
		return int32(t.Route.Partitions())
	}
	return int32(t.Partitions)
}

// DecidesCount reports whether the route of a spread topic in the home names this very replica group. In a restored
// home it does not until the controller has replaced it, and it may lack the partitions that are newer than the backup.
func DecidesCount(v *engine.View, t *coord.Topic) bool {
	return t.Route.Shares[0].ClusterID == v.ClusterID
}

// AwaitsReplacement reports whether the replica group is a restored copy of the home that has not replaced its
// original. Any topic may have been adopted or created since the backup, so it knows no topic's partition count.
func AwaitsReplacement(v *engine.View) bool {
	s := Membership(v)
	return s.IsHome() && !s.Includes(v.ClusterID)
}

// FirstPartition returns the number that Kafka clients have for partition 0 of the local topic t.
func FirstPartition(t *coord.Topic) int32 {
	if t.Route != nil {
		return int32(t.Route.FirstPartition(t.Route.Local))
	}
	return 0
}

// LocalPartition returns the number that one of Kafka's partitions has in the local topic t, which may be nil. The
// result means something only if Holds.
func LocalPartition(t *coord.Topic, partition int32) uint16 {
	if t != nil {
		partition -= FirstPartition(t)
	}
	return uint16(partition)
}

// Holds reports whether a partition of a spread topic is this replica group's. A restored copy holds none until the
// route names it.
func (c *Call) Holds(t *coord.Topic, partition int32) bool {
	share, _, ok := t.Route.Locate(int(partition))
	return ok && share == t.Route.Local && t.Route.Shares[share].ClusterID == c.View.ClusterID
}

// BrokerID returns the id under which Kafka clients know a node of this replica group.
func (c *Call) BrokerID(node int32) int32 {
	if s := Membership(&c.View); s != nil {
		return s.Own().BrokerID(node)
	}
	return node
}

// EpochBase returns what is added to the replica group's leader epochs for Kafka clients.
func (c *Call) EpochBase() uint32 {
	if s := Membership(&c.View); s != nil {
		return s.Own().EpochBase()
	}
	return 0
}

// LeaderEpoch returns the leader epoch as Kafka clients see it.
func (c *Call) LeaderEpoch() uint32 { return c.View.Epoch + c.EpochBase() }

// spreadTopic is Topic for a name that has a route, and for any name in a secondary.
func (c *Call) spreadTopic(name string) (*coord.Topic, int16) {
	r := c.View.Registry
	s, route := Membership(&c.View), r.Route(name)
	t, stored := r.ByName(name)
	switch {
	case route != nil && (s == nil || !s.Cluster.Serves(&route.TopicRoute)):
		return nil, ErrInvalidTopic // Kafka clients do not retry after this code
	case stored && Visible(r, t) && (s.IsHome() || s.Includes(c.View.ClusterID)):
		return t, 0
	case s.IsSecondary(): // only the home may call a topic unknown
		return nil, ErrNotLeaderOrFollower
	case route.State == protocol.RouteDeleting && c.View.Writable:
		return nil, ErrUnknownTopicOrPartition
	}
	return nil, ErrLeaderNotAvailable
}

// IDOf returns Kafka's id of a local topic. A secondary has those that its home has told it, and returns zero otherwise.
func IDOf(v *engine.View, t *coord.Topic) [16]byte {
	switch s := Membership(v); {
	case !s.IsSecondary():
		return TopicID(Origin(v), t)
	case t.Route == nil:
		return [16]byte{}
	default:
		return s.Directory.Find(t.Route.ID).ID
	}
}
