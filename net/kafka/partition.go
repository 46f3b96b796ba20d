package kafka

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// noEpoch is the leader epoch of a request that names none.
const noEpoch = -1

// partitionKey identifies a partition. It includes the topic's incarnation, so a later topic with the same id has
// different keys.
type partitionKey struct {
	incarnation        uint64
	topicID, partition uint16
}

func partitionKeyOf(t *port.Topic, partition uint16) partitionKey {
	return partitionKey{t.Incarnation, t.ID, partition}
}

// topicOnLeader finds a topic for a request that only the leader serves. Authorization comes first, so that a refusal
// does not tell whether the topic exists.
func (c *conn) topicOnLeader(name string, action access.Action) (*port.Topic, int16) {
	switch {
	case !c.May(access.Need{Action: action, Topic: name}):
		return nil, api.ErrTopicAuthorizationFailed
	case !c.View.Writable:
		return nil, api.ErrNotLeaderOrFollower
	}
	return c.Topic(name)
}

// checkPartition validates a partition and a leader epoch. t and code come from topicOnLeader. If it returns 0,
// api.LocalPartition gives the partition's number in t.
func (c *conn) checkPartition(t *port.Topic, code int16, partition, leaderEpoch int32) int16 {
	switch {
	case code != 0:
		return code
		// even if the route lacks the partition: the client's may be newer
	case t.Route != nil && !c.HoldsPartition(t, partition):
		return api.ErrNotLeaderOrFollower
	case t.Route == nil && (partition < 0 || partition >= int32(t.Partitions)):
		return api.ErrUnknownTopicOrPartition
	case leaderEpoch < 0 || uint32(leaderEpoch) == c.LeaderEpoch():
		return 0
	case uint32(leaderEpoch) < c.LeaderEpoch():
		return api.ErrFencedLeaderEpoch
	}
	return api.ErrUnknownLeaderEpoch
}

// stillLeads reports whether the node has kept its lease since the request arrived.
func (c *conn) stillLeads() bool {
	now := c.Broker.View()
	return now.Writable && now.Engine == c.View.Engine
}

// readErrorCode converts the engine's error code for a read to Kafka's.
func readErrorCode(code protocol.ErrorCode) int16 {
	switch code { //nolint:exhaustive // other errors are temporary, so the client should find the leader and retry
	case 0:
		return 0
	case protocol.CodeUnknownTopic, protocol.CodeUnknownPartition:
		return api.ErrUnknownTopicOrPartition
	case protocol.CodeInternal, protocol.CodeMetadataQuarantined:
		return api.ErrKafkaStorageError
	}
	return api.ErrNotLeaderOrFollower
}
