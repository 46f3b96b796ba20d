package kafka

import (
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/homelink"
	"github.com/mortarmq/mortarmq/protocol"
)

// Producers hash keys over the number of partitions that Metadata lists, so no node may list fewer partitions than
// another has listed. The home's leader decides the count. A node that cannot be sure of the count reports the topic as
// LEADER_NOT_AVAILABLE, without partitions, and clients ask again.

// describeNodes returns the addresses and state of this replica group's nodes, for its reports to other replica groups.
// It implements homelink.Options.DescribeNodes.
func (s *Server) describeNodes(v *engine.View, own *kafkahome.Member) (nodes []homelink.Node) {
	offline, lagging := s.unavailableNodes(v.Leader)
	for i, n := range s.nodeEndpoints() {
		node := homelink.Node{ID: n.id, Offline: slices.Contains(offline, n.id), Lagging: slices.Contains(lagging, n.id)}
		node.Internal = addressOf(n, own, s.listener)
		if rack := s.racks.rackOf(n.id, time.Now()); rack != nil {
			node.Rack = *rack
		}
		if s.externalPort.listener != nil {
			node.External = addressOf((*s.externalPort.endpoints.Load())[i], own, s.externalPort.listener)
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// addressOf returns the address to advertise for an endpoint. If a standalone broker has no advertised address, the
// result is the host from its entry in the member list and the port of l. The local address of the client's connection
// cannot be used, because the client may be connected to another replica group.
func addressOf(n endpoint, own *kafkahome.Member, l net.Listener) homelink.Address {
	if n.host != "" {
		return homelink.Address{Host: n.host, Port: n.port}
	}
	host, _, _ := net.SplitHostPort(own.Addrs[0])
	return homelink.Address{Host: host, Port: int32(l.Addr().(*net.TCPAddr).Port)}
}

// describeSpreadTopic returns the home's metadata for a spread topic.
func describeSpreadTopic(v *engine.View, t *port.Topic, layout *homelink.Layout) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic, out.TopicID = &t.Name, api.LocalTopicID(v, t)
	if v.Writable && api.OwnsPartitionCount(v, t) {
		out.Partitions = layout.Partitions(&t.Route.TopicRoute)
	} else {
		out.ErrorCode = api.ErrLeaderNotAvailable
	}
	return out
}

// fallbackMetadataBuilder serves Metadata on a secondary's leader while the home is unreachable. It never reports a
// topic as unknown.
type fallbackMetadataBuilder struct {
	call       *api.Call
	membership *kafkahome.State
	layout     homelink.Layout
}

func newFallbackMetadata(call *api.Call, layout homelink.Layout) *fallbackMetadataBuilder {
	return &fallbackMetadataBuilder{call, api.KafkaClusterMembership(&call.View), layout}
}

// metadata fills in the brokers and topics of a Metadata response. The caller has already set the cluster id.
func (s *fallbackMetadataBuilder) metadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	resp.ControllerID, resp.Brokers = s.layout.HomeLeaderID(), s.layout.Brokers
	routes := s.call.View.Registry.Routes()
	if req.Topics == nil || (req.Version == 0 && len(req.Topics) == 0) {
		for _, r := range routes {
			if s.membership.Directory.Find(r.ID).Partitions > 0 && s.call.SeesTopic(r.Topic) {
				resp.Topics = append(resp.Topics, s.describe(r.Topic, r))
			}
		}
		return
	}
	var byID map[kafkahome.ID]string
	seen := map[string]bool{}
	for _, asked := range req.Topics {
		if asked.TopicID != [16]byte{} && (asked.Topic == nil || *asked.Topic == "") {
			if byID == nil {
				byID = s.namesByID(routes)
			}
			asked.Topic = new(byID[asked.TopicID])
			if *asked.Topic == "" {
				out := kmsg.NewMetadataResponseTopic()
				out.Topic, out.TopicID, out.ErrorCode = asked.Topic, asked.TopicID, api.ErrLeaderNotAvailable
				resp.Topics = append(resp.Topics, out)
				continue
			}
		}
		if asked.Topic != nil && !seen[*asked.Topic] {
			seen[*asked.Topic] = true
			resp.Topics = append(resp.Topics, s.describe(*asked.Topic, routes.Find(*asked.Topic)))
		}
	}
}

// namesByID returns the names of the spread topics that the caller may see, by Kafka topic id.
func (s *fallbackMetadataBuilder) namesByID(routes metadata.RouteTable) map[kafkahome.ID]string {
	names := map[kafkahome.ID]string{}
	for _, r := range routes {
		if s.call.SeesTopic(r.Topic) {
			names[s.membership.Directory.Find(r.ID).ID] = r.Topic
		}
	}
	return names
}

// describe returns the metadata of one topic. r is the topic's route, or nil if this replica group has none.
//
// It lists the partitions only if r has as many as the home last reported. When a topic grows, every secondary gets the
// new route before the home does, so the home cannot have more partitions than r. If r has more than the home last
// reported, this node cannot tell whether the home has the old or the new route.
func (s *fallbackMetadataBuilder) describe(name string, r *metadata.Route) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic, out.ErrorCode = &name, api.ErrLeaderNotAvailable
	switch {
	case !s.call.MayDescribe(name):
		out.ErrorCode = api.ErrTopicAuthorizationFailed
	case r == nil || r.State != protocol.RouteActive:
	case r.Local != metadata.NoShare && r.Shares[r.Local].ClusterID != s.call.View.ClusterID: // r predates a restore
	case s.membership.Directory.Find(r.ID).Partitions == r.Partitions():
		out.ErrorCode, out.TopicID = 0, s.membership.Directory.Find(r.ID).ID
		out.Partitions = s.layout.Partitions(&r.TopicRoute)
	}
	return out
}

func toDescribeClusterBrokers(brokers []kmsg.MetadataResponseBroker) (list []kmsg.DescribeClusterResponseBroker) {
	for _, b := range brokers {
		list = append(list, kmsg.DescribeClusterResponseBroker{NodeID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}
	return list
}
