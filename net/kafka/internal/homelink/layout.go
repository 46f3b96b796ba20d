package homelink

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// Layout is a snapshot of the brokers and leaders of all replica groups. The zero value has no leaders.
type Layout struct {
	// Brokers is sorted by broker id, so the home's brokers come first.
	Brokers []kmsg.MetadataResponseBroker

	// homeName is the name of the home replica group.
	homeName string
	// partitionTemplates has, by replica group name, the leader and replicas that all partitions of that group share.
	partitionTemplates map[string]kmsg.MetadataResponseTopicPartition
}

// leaderlessPartition describes a partition of a replica group about which nothing is known.
var leaderlessPartition = kmsg.MetadataResponseTopicPartition{ErrorCode: api.ErrLeaderNotAvailable, Leader: -1,
	LeaderEpoch: -1}

// newLayout builds the layout from the descriptions of the members of c. It uses the nodes' external addresses if
// external is set, and otherwise their internal ones.
func newLayout(c *kafkahome.Cluster, groups []ReplicaGroupDescription, external bool) Layout {
	l := Layout{homeName: c.Home().Group, partitionTemplates: map[string]kmsg.MetadataResponseTopicPartition{}}
	for _, g := range groups {
		l.addReplicaGroup(c.Member(g.Name), &g, external)
	}
	slices.SortFunc(l.Brokers, func(a, b kmsg.MetadataResponseBroker) int { return int(a.NodeID - b.NodeID) })
	return l
}

// addReplicaGroup adds the brokers and the leader of one replica group.
func (l *Layout) addReplicaGroup(m *kafkahome.Member, g *ReplicaGroupDescription, external bool) {
	p, isHome := leaderlessPartition, m.Slot == 0
	for _, n := range g.Nodes {
		id, addr := m.BrokerID(n.ID), n.Internal
		if external {
			addr = n.External
		}
		p.Replicas = append(p.Replicas, id)
		online := addr.Host != "" && !n.Offline && !g.IsStale()
		switch {
		case !online:
			p.OfflineReplicas = append(p.OfflineReplicas, id)
		case !n.Lagging:
			p.ISR = append(p.ISR, id)
		}
		if online && n.ID == g.Leader {
			p.ErrorCode, p.Leader, p.LeaderEpoch = 0, id, int32(g.Epoch)
		}
		// List the home's brokers even if the home has stopped reporting. This replica group may be the one that is cut
		// off, and its clients may still be able to reach the home.
		if online || (isHome && g.IsStale() && addr.Host != "") {
			broker := kmsg.MetadataResponseBroker{NodeID: id, Host: addr.Host, Port: addr.Port}
			if n.Rack != "" {
				broker.Rack = &n.Rack
			}
			l.Brokers = append(l.Brokers, broker)
		}
	}
	l.partitionTemplates[g.Name] = p
}

// HomeLeaderID returns the broker id of the home's leader, which Kafka clients see as the controller. It is -1 if that
// leader is unknown.
func (l *Layout) HomeLeaderID() int32 {
	if p, known := l.partitionTemplates[l.homeName]; known {
		return p.Leader
	}
	return -1
}

// SecondaryBrokers returns the brokers outside the home.
func (l *Layout) SecondaryBrokers() []kmsg.MetadataResponseBroker {
	for i, b := range l.Brokers {
		if b.NodeID >= kafkahome.BrokersPerSlot {
			return l.Brokers[i:]
		}
	}
	return nil
}

// Partitions describes every partition of a route, each with the leader and the epoch of its own replica group. It
// includes the partitions without a leader, because producers hash keys over the number of partitions in the list.
func (l *Layout) Partitions(r *protocol.TopicRoute) []kmsg.MetadataResponseTopicPartition {
	partitions := make([]kmsg.MetadataResponseTopicPartition, 0, r.Partitions())
	for _, share := range r.Shares {
		p, known := l.partitionTemplates[share.Group]
		if !known {
			p = leaderlessPartition
		}
		for range share.Partitions {
			p.Partition = int32(len(partitions))
			partitions = append(partitions, p)
		}
	}
	return partitions
}
