package port

import (
	"hash/maphash"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

// Topic is an immutable description of a topic.
type Topic struct {
	ID         uint16
	Name       string
	Partitions uint16
	// Added is how many of the partitions were added after the topic was created.
	Added uint16
	// CreatedEpoch is the leader epoch in which the topic was created. None of its records has a lower one.
	CreatedEpoch uint32
	// Durability is the default for publishes that do not request a durability. It is never DurabilityTopic.
	Durability protocol.Durability
	// Index is set if the topic has an index by key and message id.
	Index bool
	// SkipsKafkaChecks is the result of metadata.State.SkipsKafkaChecks.
	SkipsKafkaChecks bool
	// Incarnation is 0 unless an earlier topic had the same id. connSerialWhenFreed is the value that the connection
	// counter had when that earlier topic was deleted. Connections with a serial number up to this value predate the
	// deletion.
	Incarnation         uint64
	connSerialWhenFreed uint64
	Settings            metadata.TopicSettings
	// Route is set if the topic is a placement of a spread topic; see CheckPlacementAccess.
	Route *metadata.Route
}

// topicsPerPage is how many consecutive topic ids share one page, the unit that a change to the Registry copies.
const topicsPerPage = 256

const nameBucketCount = 256

var nameHashSeed = maphash.MakeSeed()

// Registry is an immutable snapshot of the topics. Snapshots share their unchanged pages, so the cost of a change does
// not depend on the number of topics.
type Registry struct {
	topicPages [1 << 16 / topicsPerPage]*[topicsPerPage]*Topic // by id; nil where there is none
	// topicsByNameHash holds the same topics by the hash of their name, each bucket sorted by name.
	topicsByNameHash [nameBucketCount]*[]*Topic
	// quarantineReason says why the metadata cannot be trusted, or is empty.
	quarantineReason string
	lastTopicID      uint16 // the highest id that a topic has had
	featureLevel     uint16
	originClusterID  [16]byte
	// routes is a pointer so that Registry stays comparable. It is nil until the metadata is loaded.
	routes         *metadata.RouteTable
	routeOwner     metadata.RouteOwner
	kafkaHomeState *kafkahome.State
}

// KafkaHome returns this replica group's role, home or secondary, in a Kafka cluster of several groups; see
// metadata.State.KafkaHome.
func (r *Registry) KafkaHome() *kafkahome.State { return r.kafkaHomeState }

// Routes returns the routes of all spread topics.
func (r *Registry) Routes() metadata.RouteTable { return r.routeTable() }

// Route returns the route of a spread topic, or nil.
func (r *Registry) Route(name string) *metadata.Route { return r.routeTable().Find(name) }

func (r *Registry) routeTable() metadata.RouteTable {
	if r.routes == nil {
		return nil
	}
	return *r.routes
}

// Spread reports whether a name belongs to a spread topic, whether or not this replica group holds a placement of it.
func (r *Registry) Spread(name string) bool { return r.routeTable().Find(name) != nil }

// FeatureLevel returns the finalized feature level.
func (r *Registry) FeatureLevel() uint16 { return max(r.featureLevel, 1) }

// Origin returns the id of the cluster that first held the data, if the data was moved here by restoring a final
// backup. Otherwise it returns zero.
func (r *Registry) Origin() [16]byte { return r.originClusterID }

// Topic finds a topic by its id.
func (r *Registry) Topic(id uint16) (*Topic, bool) {
	page := r.topicPages[id/topicsPerPage]
	if page == nil {
		return nil, false
	}
	t := page[id%topicsPerPage]
	return t, t != nil
}

// ByName finds a topic by its name.
func (r *Registry) ByName(name string) (*Topic, bool) {
	_, topics, i, ok := r.searchName(name)
	if !ok {
		return nil, false
	}
	return topics[i], true
}

// searchName returns the hash bucket for a name, the topics in that bucket, and the index at which the name is or would
// be inserted.
func (r *Registry) searchName(name string) (bucket uint64, topics []*Topic, i int, found bool) {
	if bucket = maphash.String(nameHashSeed, name) % nameBucketCount; r.topicsByNameHash[bucket] != nil {
		topics = *r.topicsByNameHash[bucket]
	}
	i, found = slices.BinarySearchFunc(topics, name, func(t *Topic, name string) int { return strings.Compare(t.Name, name) })
	return bucket, topics, i, found
}

// setName maps name to t, or removes the name if t is nil. Call it only before r is shared with other goroutines. The
// bucket is copied, because earlier registries share it.
func (r *Registry) setName(name string, t *Topic) {
	bucket, topics, i, found := r.searchName(name)
	next := append(make([]*Topic, 0, len(topics)+1), topics[:i]...)
	if t != nil {
		next = append(next, t)
	}
	if found {
		i++
	}
	next = append(next, topics[i:]...)
	r.topicsByNameHash[bucket] = &next
}

// Deleted reports whether the id belonged to a deleted topic.
func (r *Registry) Deleted(id uint16) bool {
	_, exists := r.Topic(id)
	return id != 0 && id <= r.lastTopicID && !exists
}

// Quarantined reports whether the metadata cannot be trusted. No topic is known then, and publishes are refused with
// protocol.CodeMetadataQuarantined.
func (r *Registry) Quarantined() bool { return r.quarantineReason != "" }

// QuarantineReason says why the metadata cannot be trusted, or "".
func (r *Registry) QuarantineReason() string { return r.quarantineReason }

// Topics returns all topics in the order of their ids.
func (r *Registry) Topics() []*Topic {
	var all []*Topic
	for _, page := range r.topicPages {
		if page == nil {
			continue
		}
		for _, t := range page {
			if t != nil {
				all = append(all, t)
			}
		}
	}
	return all
}

// withTopic returns a copy of the registry in which id maps to t, or to no topic if t is nil.
func (r *Registry) withTopic(id uint16, t *Topic) *Registry {
	next, page := *r, new([topicsPerPage]*Topic)
	next.lastTopicID = max(next.lastTopicID, id)
	if old := r.topicPages[id/topicsPerPage]; old != nil {
		*page = *old
	}
	if t != nil {
		next.setName(t.Name, t)
	} else if old := page[id%topicsPerPage]; old != nil {
		next.setName(old.Name, nil)
	}
	page[id%topicsPerPage] = t
	next.topicPages[id/topicsPerPage] = page
	return &next
}
