package port

import (
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// RouteView says where the spread topics are, as far as this replica group knows. It is immutable.
type RouteView struct {
	Routes   metadata.RouteTable
	registry *Registry
	// restoredFromBackup is set if this replica group was restored from another group's backup. Its routes then
	// describe the original deployment, so it must not send clients to the groups that they name.
	restoredFromBackup bool
}

// RouteView returns the current routes of the replica group, which has the given cluster id.
func (r *Registry) RouteView(cluster [16]byte) RouteView {
	return RouteView{r.routeTable(), r, r.routeOwner.Copied(cluster)}
}

// ReplicaGroups returns the replica groups that hold part of an active spread topic, sorted by name. It returns none if
// this group was restored from another group's backup.
func (p RouteView) ReplicaGroups() []protocol.Share {
	if p.restoredFromBackup {
		return nil
	}
	return PlacementHolders(p.Routes)
}

// Spans reports whether other replica groups may hold parts of a topic. That is true of a spread topic. It is also true
// of every dead-letter topic, as long as at least one spread topic exists. For the name "", it reports whether any
// topic is spread. It is always false if this group was restored from another group's backup.
func (p RouteView) Spans(topic string) bool {
	if p.restoredFromBackup {
		return false
	}
	if topic == "" || strings.HasPrefix(topic, protocol.DLQPrefix) {
		return len(p.Routes) > 0
	}
	return p.Routes.Find(topic) != nil
}

// FirstPartitions maps the id of each local topic that is part of a spread topic to the number that its first partition
// has in the spread topic.
func (p RouteView) FirstPartitions() map[uint16]int {
	first := map[uint16]int{}
	for _, t := range p.registry.Topics() {
		if t.Route != nil {
			first[t.ID] = t.Route.FirstPartition(t.Route.Local)
		}
	}
	return first
}

// PlacementHolders returns the replica groups that hold a placement of an active spread topic; see
// protocol.RouteResult.Groups.
func PlacementHolders(routes metadata.RouteTable) []protocol.Share {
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
