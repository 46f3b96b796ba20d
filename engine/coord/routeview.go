package coord

import (
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// RouteView is where the spread topics are, as this replica group knows it. It is immutable, and empty if there are none.
type RouteView struct {
	Routes   metadata.RouteTable
	registry *Registry
}

// RouteView returns the current routes.
func (r *Registry) RouteView() RouteView { return RouteView{r.routes, r} }

// ReplicaGroups returns the groups that hold a share of an active topic, sorted by name.
func (p RouteView) ReplicaGroups() []protocol.Share { return shareHolders(p.Routes) }

// Spans reports whether other replica groups may hold parts of a topic: it is spread, or it is a dead-letter topic and any topic is. For "" it
// reports whether that holds for any topic.
func (p RouteView) Spans(topic string) bool {
	if topic == "" || isLetterTopic(topic) {
		return len(p.Routes) > 0
	}
	return p.Routes.Find(topic) != nil
}

// FirstPartitions maps the topic id of each local share to its first global partition.
func (p RouteView) FirstPartitions() map[uint16]int {
	first := map[uint16]int{}
	for _, t := range p.registry.Topics() {
		if t.Route != nil {
			first[t.ID] = t.Route.FirstPartition(t.Route.Local)
		}
	}
	return first
}
