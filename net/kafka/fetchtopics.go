package kafka

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// firstFetchWithTopicIDs is the first version of Fetch that names topics by id.
const firstFetchWithTopicIDs = 13

// topicNameCache finds topics by their Kafka id, without hashing every topic for each Fetch.
type topicNameCache struct {
	latest atomic.Pointer[topicNamesByID]
}

// topicNamesByID maps the Kafka topic ids of one registry to topic names.
type topicNamesByID struct {
	registry  *port.Registry
	clusterID [16]byte
	byID      map[[16]byte]string
}

// nameOfID returns the name of the topic with the given Kafka topic id, or "" if c's view has no such topic.
func (d *topicNameCache) nameOfID(c *api.Call, id [16]byte) string {
	registry, names := c.View.Registry, d.latest.Load()
	if registry == nil || id == [16]byte{} {
		return ""
	}
	if names != nil {
		name := names.byID[id]
		if names.registry == registry && names.clusterID == c.View.ClusterID {
			return name
		}
		if t, ok := registry.ByName(name); ok && api.LocalTopicID(&c.View, t) == id {
			return name
		}
	}
	names = &topicNamesByID{registry, c.View.ClusterID, map[[16]byte]string{}}
	for _, t := range registry.Topics() {
		if api.ValidTopic(t.Name) {
			names.byID[api.LocalTopicID(&c.View, t)] = t.Name
		}
	}
	d.latest.Store(names)
	return names.byID[id]
}

// resolveFetchTopic finds a topic of a Fetch, or returns the error code.
func (c *conn) resolveFetchTopic(version int16, asked topicRef) (*port.Topic, int16) {
	if version < firstFetchWithTopicIDs {
		return c.fetcher.followerFetch.resolveTopic(c, asked.name)
	}
	switch name := c.s.topicNameCache.nameOfID(&c.Call, asked.id); {
	case name != "":
		return c.fetcher.followerFetch.resolveTopic(c, name)
	case !c.View.Writable, api.IsSecondary(&c.View):
		return nil, api.ErrNotLeaderOrFollower
	case c.View.Registry.Quarantined():
		return nil, api.ErrKafkaStorageError
	}
	return nil, api.ErrUnknownTopicID
}
