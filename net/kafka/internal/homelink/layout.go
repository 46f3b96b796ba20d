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
	// Brokers ascend by id, so the home's come first.
	Brokers []kmsg.MetadataResponseBroker

	home   string
	groups map[string]kmsg.MetadataResponseTopicPartition
}

// leaderlessPartition describes a partition of a replica group that nothing is known of.
var leaderlessPartition = kmsg.MetadataResponseTopicPartition{ErrorCode: api.ErrLeaderNotAvailable, Leader: -1,
	LeaderEpoch: -1}

// newLayout translates descriptions of members of c for the clients of the internal or the external port.
func newLayout(c *kafkahome.Cluster, groups []Group, external bool) Layout {
	l := Layout{home: c.Home().Group, groups: map[string]kmsg.MetadataResponseTopicPartition{}}
	for _, g := range groups {
		l.add(c.Member(g.Name), &g, external)
	}
	slices.SortFunc(l.Brokers, func(a, b kmsg.MetadataResponseBroker) int { return int(a.NodeID - b.NodeID) })
	return l
}

func (l *Layout) add(m *kafkahome.Member, g *Group, external bool) {
	p, isHome := leaderlessPartition, m.Slot == 0
	for _, n := range g.Nodes {
		id, addr := m.BrokerID(n.ID), n.Internal
		if external {
			addr = n.External
		}
		p.Replicas = append(p.Replicas, id)
		online := addr.Host != "" && !n.Offline && !g.Silent()
		switch {
		case !online:
			p.OfflineReplicas = append(p.OfflineReplicas, id)
		case !n.Lagging:
			p.ISR = append(p.ISR, id)
		}
		if online && n.ID == g.Leader {
			p.ErrorCode, p.Leader, p.LeaderEpoch = 0, id, int32(g.Epoch)
		}
		// It may be this replica group that is cut off, so it must not keep its clients from a silent home.
		if online || (isHome && g.Silent() && addr.Host != "") {
			broker := kmsg.MetadataResponseBroker{NodeID: id, Host: addr.Host, Port: addr.Port}
			if n.Rack != "" {
				broker.Rack = &n.Rack
			}
			l.Brokers = append(l.Brokers, broker)
		}
	}
	l.groups[g.Name] = p
}

// Controller returns the home's leader, or -1.
func (l *Layout) Controller() int32 {
	if p, known := l.groups[l.home]; known {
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

// Partitions describes every partition of a route, each with the leader and the epoch of its own replica group. None is
// left out, because producers hash keys over as many as they are told of.
func (l *Layout) Partitions(r *protocol.TopicRoute) []kmsg.MetadataResponseTopicPartition {
	partitions := make([]kmsg.MetadataResponseTopicPartition, 0, r.Partitions())
	for _, share := range r.Shares {
		p, known := l.groups[share.Group]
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
