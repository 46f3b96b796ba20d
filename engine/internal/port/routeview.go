package port

import (
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// RouteView says where the spread topics are, as far as this replica group knows. It is immutable.
type RouteView struct {
	Routes   metadata.RouteTable
	registry *Registry
	// restoredCopy is set in a restored copy, which must not send clients to the groups in its routes.
	restoredCopy bool
}

// RouteView returns the current routes of the replica group, which has the given cluster id.
func (r *Registry) RouteView(cluster [16]byte) RouteView {
	return RouteView{r.routeTable(), r, r.routeOwner.Copied(cluster)}
}

// ReplicaGroups returns the groups that hold a share of an active topic, sorted by name. A restored copy names none.
func (p RouteView) ReplicaGroups() []protocol.Share {
	if p.restoredCopy {
		return nil
	}
	return ShareHolders(p.Routes)
}

// Spans reports whether other replica groups may hold parts of a topic: it is spread, or it is a dead-letter
// topic and any topic is spread. For "" it reports whether that holds for any topic. A restored copy stands alone.
func (p RouteView) Spans(topic string) bool {
	if p.restoredCopy {
		return false
	}
	if topic == "" || strings.HasPrefix(topic, protocol.DLQPrefix) {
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

// ShareHolders returns the replica groups that hold a share of an active route; see protocol.RouteResult.Groups.
func ShareHolders(routes metadata.RouteTable) []protocol.Share {
	groups := map[string]protocol.Share{}
	for _, r := range routes {
		for _, s := range r.Shares {
			_, seen := groups[s.Group]
			if !seen && r.State == protocol.RouteActive && len(groups) < protocol.MaxRouteGroups {
				s.Partitions = 1
				groups[s.Group] = s
			}
		}
	}
	byName := func(a, b protocol.Share) int { return strings.Compare(a.Group, b.Group) }
	return slices.SortedFunc(maps.Values(groups), byName)
}
