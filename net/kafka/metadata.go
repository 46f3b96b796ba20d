package kafka

import (
	"context"
	"encoding/base64"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// Every node serves or forwards the requests in this file. To Kafka clients, the cluster's leader is the controller,
// the leader of every partition and the coordinator of every group.

// advertisedEndpoints returns the nodes with the addresses that this connection's client is told to use.
func (c *conn) advertisedEndpoints() []endpoint {
	nodes, listener := c.s.nodeEndpoints(), c.s.listener
	if c.viaExternalPort {
		nodes, listener = *c.s.externalPort.endpoints.Load(), c.s.externalPort.listener
	}
	if n := nodes[0]; n.host == "" {
		if own := api.KafkaClusterMembership(&c.View).Own(); own != nil &&
			(c.tcp == nil || own.ClusterID == c.View.ClusterID) {
			addr := addressOf(n, own, listener)
			return []endpoint{{id: n.id, host: addr.Host, port: addr.Port}}
		}
		local := listener.Addr().(*net.TCPAddr)
		if c.tcp != nil { // a forwarded request has no connection
			local = c.tcp.LocalAddr().(*net.TCPAddr)
		}
		return []endpoint{{id: n.id, host: local.IP.String(), port: int32(local.Port)}}
	}
	return nodes
}

// leaderEndpoint returns the leader's endpoint, whose id is -1 if there is no leader.
func (c *conn) leaderEndpoint() endpoint {
	nodes := c.advertisedEndpoints()
	for _, n := range nodes {
		if c.View.Leader >= 0 && (len(nodes) == 1 || int(n.id) == c.View.Leader) {
			return n
		}
	}
	return endpoint{id: -1, port: -1}
}

// kafkaClusterID returns the cluster id that Kafka clients see; see api.KafkaClusterID.
func (c *conn) kafkaClusterID() [16]byte {
	return api.KafkaClusterID(&c.View)
}

func (c *conn) encodedClusterID() string {
	id := c.kafkaClusterID()
	return base64.RawURLEncoding.EncodeToString(id[:])
}

// topicUUID returns a topic's Kafka id, which no later topic reuses. It is zero until the cluster has an id.
func (c *conn) topicUUID(t *port.Topic) [16]byte {
	return api.LocalTopicID(&c.View, t)
}

// visibleTopics returns the topics that the caller may know of.
func (c *conn) visibleTopics() []*port.Topic {
	if c.View.Registry == nil {
		return nil
	}
	return slices.DeleteFunc(c.View.Registry.Topics(), func(t *port.Topic) bool {
		return !api.IsTopicVisible(c.View.Registry, t) || !c.SeesTopic(t.Name)
	})
}

// visibleTopicName returns the name of the topic with a Kafka topic id, or "" if there is none that the caller may see.
func (c *conn) visibleTopicName(id [16]byte) string {
	if t := c.visibleTopic(c.s.topicNameCache.nameOfID(&c.Call, id)); t != nil {
		return t.Name
	}
	return ""
}

// visibleTopic returns a topic if the caller may know of it, or nil.
func (c *conn) visibleTopic(name string) *port.Topic {
	if t, _ := c.Topic(name); t != nil && c.SeesTopic(name) {
		return t
	}
	return nil
}

// topicNamesByUUID returns the names of the topics that the caller may see, by Kafka topic id.
func (c *conn) topicNamesByUUID() map[[16]byte]string {
	names := map[[16]byte]string{}
	for _, t := range c.visibleTopics() {
		names[c.topicUUID(t)] = t.Name
	}
	delete(names, [16]byte{})
	return names
}

func (c *conn) metadata(req *kmsg.MetadataRequest) kmsg.Response {
	if len(req.Topics) > maxRequestTopics {
		return nil
	}
	resp := kmsg.NewPtrMetadataResponse()
	resp.ClusterID, resp.ControllerID = new(c.encodedClusterID()), c.leaderEndpoint().id
	where := c.snapshotBrokers()
	if api.IsSecondary(&c.View) {
		newFallbackMetadata(&c.Call, where.layout).metadata(req, resp)
		return resp
	}
	if api.IsPendingRestoredHome(&c.View) {
		c.s.warnRateLimited(logevent.KafkaHomeRestored, "this restored home gives Kafka clients no partitions: "+
			`if it replaces the original, run "mortarctl groups update --restored"`)
	}
	for _, n := range where.brokers {
		resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{
			NodeID: n.id, Host: n.host, Port: n.port, Rack: c.s.racks.rackOf(n.id, time.Now()),
		})
	}
	resp.Brokers = append(resp.Brokers, where.layout.SecondaryBrokers()...)
	if asksForAllTopics(req) {
		for _, t := range c.visibleTopics() {
			resp.Topics = append(resp.Topics, c.describeTopic(t, where))
		}
	} else {
		resp.Topics = c.describeRequestedTopics(req, where)
	}
	if req.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = clusterOperations(c.Session)
	}
	for i := range resp.Topics {
		if t := &resp.Topics[i]; req.IncludeTopicAuthorizedOperations && t.Topic != nil && *t.Topic != "" {
			t.AuthorizedOperations = topicOperations(c.Session, *t.Topic)
		}
	}
	return resp
}

func asksForAllTopics(req *kmsg.MetadataRequest) bool {
	return req.Topics == nil || (req.Version == 0 && len(req.Topics) == 0)
}

// describeRequestedTopics describes the topics that a Metadata request lists. It creates the missing ones if both the
// request and Options.AutoCreate allow that.
func (c *conn) describeRequestedTopics(req *kmsg.MetadataRequest,
	where brokerSnapshot) (topics []kmsg.MetadataResponseTopic) {
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout)
	defer cancel()
	create := c.s.opts.AutoCreate && (req.AllowAutoTopicCreation || req.Version < 4)
	seen := map[string]bool{}
	for _, asked := range req.Topics {
		if asked.TopicID != [16]byte{} && (asked.Topic == nil || *asked.Topic == "") {
			asked.Topic = new(c.visibleTopicName(asked.TopicID))
			if *asked.Topic == "" {
				out := kmsg.NewMetadataResponseTopic()
				out.Topic, out.TopicID, out.ErrorCode =
					asked.Topic, asked.TopicID, c.codeIfLeading(api.ErrUnknownTopicID, api.ErrLeaderNotAvailable)
				topics = append(topics, out)
				continue
			}
		}
		if asked.Topic != nil && !seen[*asked.Topic] {
			seen[*asked.Topic] = true
			topics = append(topics, c.describeTopicByName(ctx, *asked.Topic, create, where))
		}
	}
	return topics
}

// codeIfLeading returns its first argument if this node leads and holds its lease, and its second argument if not.
func (c *conn) codeIfLeading(code, otherwise int16) int16 {
	if c.View.Writable {
		return code
	}
	return otherwise
}

func (c *conn) describeTopicByName(ctx context.Context, name string, create bool,
	where brokerSnapshot) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic = &name
	t, code := c.Topic(name)
	switch {
	case !c.MayDescribe(name):
		code = api.ErrTopicAuthorizationFailed
	case !api.ValidTopic(name):
		code = api.ErrInvalidTopic
	case code == api.ErrUnknownTopicOrPartition && api.IsPendingRestoredHome(&c.View):
		code = api.ErrLeaderNotAvailable
	case code == api.ErrUnknownTopicOrPartition && create && c.May(access.Need{Action: access.ManageTopic, Topic: name}):
		t, code = c.autoCreateTopic(ctx, name)
	}
	out.ErrorCode = code
	if code != 0 {
		return out
	}
	return c.describeTopic(t, where)
}

func (c *conn) describeTopic(t *port.Topic, where brokerSnapshot) kmsg.MetadataResponseTopic {
	if t.Route != nil {
		return describeSpreadTopic(&c.View, t, &where.layout)
	}
	out := kmsg.NewMetadataResponseTopic()
	out.Topic, out.TopicID = &t.Name, c.topicUUID(t)
	mayBeAdopted := (!c.View.Writable && api.KafkaClusterMembership(&c.View) != nil) ||
		api.IsPendingRestoredHome(&c.View)
	if mayBeAdopted {
		out.ErrorCode = api.ErrLeaderNotAvailable
		return out
	}
	p := kmsg.MetadataResponseTopicPartition{Leader: c.leaderEndpoint().id, LeaderEpoch: int32(c.View.Epoch)}
	p.Replicas, p.ISR, p.OfflineReplicas = where.replicas, where.inSync, where.offline
	if p.Leader < 0 {
		p.ErrorCode, p.LeaderEpoch = api.ErrLeaderNotAvailable, noEpoch
	}
	out.Partitions = make([]kmsg.MetadataResponseTopicPartition, t.Partitions)
	for i := range out.Partitions {
		p.Partition = int32(i)
		out.Partitions[i] = p
	}
	return out
}

// The key types of FindCoordinator.
const groupKeyType, transactionKeyType = 0, 1

// findCoordinator serves FindCoordinator. It needs no grant, because it names the leader for any key and so reveals
// nothing. Grants are checked in the requests to the coordinator.
func (c *conn) findCoordinator(req *kmsg.FindCoordinatorRequest) kmsg.Response {
	if len(req.CoordinatorKeys) > maxRequestTopics {
		return nil
	}
	// kafka-go sends version 0. If its lookup fails, it tries once to leave its group and then forgets its member id,
	// so the group would wait for that member's session to expire. The wait outlasts an election or portPauseGrace.
	if req.CoordinatorType == transactionKeyType || req.Version == 0 {
		c.AwaitLeader()
	}
	// The leader has removed an isolated follower from the broker list. If librdkafka began a join here, that list
	// would cancel the join's Metadata request, which librdkafka does not repeat.
	if req.CoordinatorType == groupKeyType && req.Version > 0 && c.s.isIsolatedFollower(&c.View) {
		c.View.Leader = -1
		c.s.stranded.noteClient(&c.View)
	}
	resp := kmsg.NewPtrFindCoordinatorResponse()
	if req.Version < 4 {
		n := c.coordinatorFor(req.CoordinatorType, req.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage, resp.NodeID, resp.Host, resp.Port = n.ErrorCode, n.ErrorMessage, n.NodeID, n.Host, n.Port
	}
	for _, key := range req.CoordinatorKeys {
		resp.Coordinators = append(resp.Coordinators, c.coordinatorFor(req.CoordinatorType, key))
	}
	return resp
}

func (c *conn) coordinatorFor(kind int8, key string) kmsg.FindCoordinatorResponseCoordinator {
	out := kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: -1, Port: -1}
	role, known := c.s.roleCache.currentRole(&c.View)
	switch n := c.leaderEndpoint(); {
	case kind != groupKeyType && kind != transactionKeyType:
		out.ErrorCode = api.ErrInvalidRequest
	case n.id < 0, !known, role.isSecondary(): // a secondary gets here only if it cannot reach its home
		out.ErrorCode = api.ErrCoordinatorNotAvailable
	default:
		out.NodeID, out.Host, out.Port = n.id, n.host, n.port
	}
	return out
}

func (c *conn) describeCluster(req *kmsg.DescribeClusterRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeClusterResponse()
	const brokers, controllers = 1, 2
	if req.Version > 0 && req.EndpointType != brokers {
		resp.ErrorCode, resp.ErrorMessage = errUnsupportedEndpointType, new("this port serves only the endpoint type of brokers")
		if req.EndpointType == controllers {
			resp.ErrorCode = errMismatchedEndpointType
		}
		return resp
	}
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = clusterOperations(c.Session)
	}
	resp.ClusterID, resp.ControllerID = c.encodedClusterID(), c.leaderEndpoint().id
	where := c.snapshotBrokers()
	if api.IsSecondary(&c.View) {
		resp.ControllerID, resp.Brokers = where.layout.HomeLeaderID(), toDescribeClusterBrokers(where.layout.Brokers)
		return resp
	}
	for _, n := range where.brokers {
		resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{
			NodeID: n.id, Host: n.host, Port: n.port, Rack: c.s.racks.rackOf(n.id, time.Now()),
		})
	}
	resp.Brokers = append(resp.Brokers, toDescribeClusterBrokers(where.layout.SecondaryBrokers())...)
	return resp
}

// describeLogDirs reports the data directory under a fixed name. Only the leader lists partitions, so that tools which
// add up the nodes' responses get the size of one copy.
func (c *conn) describeLogDirs(req *kmsg.DescribeLogDirsRequest) kmsg.Response {
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir = "data_dir"
	asked := map[string][]int32{}
	var topics []*port.Topic
	for _, named := range req.Topics {
		if _, again := asked[named.Topic]; !again {
			if t := c.visibleTopic(named.Topic); t != nil {
				topics = append(topics, t)
			}
		}
		asked[named.Topic] = slices.Sorted(slices.Values(named.Partitions))
	}
	if req.Topics == nil {
		topics = c.visibleTopics()
	}
	for _, t := range topics {
		out := kmsg.DescribeLogDirsResponseDirTopic{Topic: t.Name}
		for p := uint16(0); p < t.Partitions && c.View.Engine != nil; p++ {
			index := api.PlacementPartitionBase(t) + int32(p)
			if _, named := slices.BinarySearch(asked[t.Name], index); !named && req.Topics != nil {
				continue
			}
			size, err := c.View.Engine.PartitionBytes(t.ID, p)
			if err != nil {
				dir.ErrorCode = api.ErrKafkaStorageError
			}
			out.Partitions = append(out.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: index, Size: size})
		}
		if len(out.Partitions) > 0 {
			dir.Topics = append(dir.Topics, out)
		}
	}
	return &kmsg.DescribeLogDirsResponse{Dirs: []kmsg.DescribeLogDirsResponseDir{dir}}
}
