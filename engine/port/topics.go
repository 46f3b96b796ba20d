package port

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
)

// RegistryHolder holds the current Registry. Any goroutine may read it, and only the coordinator changes it.
type RegistryHolder struct {
	current             atomic.Pointer[Registry]
	clusterID           func() [16]byte
	connSerialWhenFreed func(id uint16) uint64
}

// NewRegistryHolder returns a holder with an empty registry. clusterID returns this replica group's id, and may be
// called on any goroutine. freedAt returns the value that the connection counter had when a topic id was last freed.
func NewRegistryHolder(clusterID func() [16]byte, freedAt func(id uint16) uint64) *RegistryHolder {
	x := &RegistryHolder{clusterID: clusterID, connSerialWhenFreed: freedAt}
	x.current.Store(&Registry{})
	return x
}

// Registry returns the current registry.
func (x *RegistryHolder) Registry() *Registry { return x.current.Load() }

// Topic returns a copy of a topic, or the zero value and false.
func (x *RegistryHolder) Topic(id uint16) (Topic, bool) {
	if t, ok := x.Registry().Topic(id); ok {
		return *t, true
	}
	return Topic{}, false
}

// FeatureLevel returns the finalized feature level.
func (x *RegistryHolder) FeatureLevel() feature.Level {
	return feature.Level(x.Registry().FeatureLevel())
}

// Quarantine replaces the registry with an empty one, because the metadata cannot be trusted for the given reason.
func (x *RegistryHolder) Quarantine(reason string) {
	x.current.Store(&Registry{quarantineReason: reason})
}

// Load replaces the registry with one that is built from meta.
func (x *RegistryHolder) Load(meta *metadata.State) {
	r := &Registry{
		lastTopicID: meta.LastTopic(), featureLevel: meta.FeatureLevel(), originClusterID: meta.Origin(),
		routes: new(meta.Routes()), routeOwner: meta.RouteOwner(), kafkaHomeState: meta.KafkaHome(),
	}
	for _, t := range meta.Topics() {
		page := &r.topicPages[t.ID/topicsPerPage]
		if *page == nil {
			*page = new([topicsPerPage]*Topic)
		}
		(*page)[t.ID%topicsPerPage] = x.BuildTopic(meta, t.ID)
		r.setName(t.Name, (*page)[t.ID%topicsPerPage])
	}
	x.current.Store(r)
}

// Update replaces the registry with one that reflects the creation, change or deletion of one topic.
func (x *RegistryHolder) Update(meta *metadata.State, id uint16) {
	x.current.Store(x.Registry().withTopic(id, x.BuildTopic(meta, id)))
}

// UpdateRoute replaces the registry with one that has meta's routes. id is the local topic of the route that changed,
// which is updated too, or 0 if there is none.
func (x *RegistryHolder) UpdateRoute(meta *metadata.State, id uint16) {
	r := new(*x.Registry())
	r.routes, r.routeOwner = new(meta.Routes()), meta.RouteOwner()
	if id != 0 {
		r = r.withTopic(id, x.BuildTopic(meta, id))
	}
	x.current.Store(r)
}

// UpdateKafkaHome replaces the registry with one that has the replica group's current role, home or secondary, in a
// Kafka cluster.
func (x *RegistryHolder) UpdateKafkaHome(meta *metadata.State) {
	r := new(*x.Registry())
	r.kafkaHomeState = meta.KafkaHome()
	x.current.Store(r)
}

// BuildTopic builds the Topic with the given id from meta. It returns nil if there is no such topic.
func (x *RegistryHolder) BuildTopic(meta *metadata.State, id uint16) *Topic {
	t := meta.Topic(id)
	if t == nil {
		return nil
	}
	return &Topic{
		ID: id, Name: t.Name, Partitions: t.Partitions, Settings: t.Settings, Route: meta.Routes().Find(t.Name),
		Durability: t.Settings.EffectiveDurability(), Index: t.Settings.Index, Added: t.Added,
		Incarnation: meta.Incarnations().Of(id), connSerialWhenFreed: x.connSerialWhenFreed(id),
		CreatedEpoch: t.CreatedEpoch, SkipsKafkaChecks: meta.SkipsKafkaChecks(t),
	}
}
