package metadata

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// Limits of one replica group's routes.
const (
	MaxRoutes = 4096
	// MaxRouteBytes bounds the encoded size of all routes together.
	MaxRouteBytes = 32 << 20
	// maxDeletedRouteIDs is how many ids of deleted routes are remembered.
	maxDeletedRouteIDs = 1024
)

// PlanRoute checks the route r, which must be well-formed, against what the replica group with the given cluster id has
// stored. It returns the route to propose, or nil if there is nothing to change. The error wraps the code to respond
// with.
func (s *State) PlanRoute(r *protocol.TopicRoute, cluster [16]byte) (*Route, error) {
	stored := s.routes.table.Find(r.Topic)
	next := &Route{TopicRoute: *r, Local: r.ShareOf(cluster)}
	var err error
	switch {
	case r.State == protocol.RouteDeleted && (stored == nil || stored.ID != r.ID):
		return nil, nil
	case stored == nil && slices.Contains(s.routes.deletedRouteIDs, r.ID):
		err = next.refusalError(protocol.CodeStaleRoute, "the topic with route id %d was deleted; a new topic needs a new id", r.ID)
	case stored == nil && s.topicsByName[r.Topic] != nil:
		err = next.refusalError(protocol.CodeRouteConflict, "this replica group has a plain topic of that name; delete it or use another name")
	case stored == nil:
	case stored.Equal(r) && s.routes.ownerClusterID.Copied(cluster):
		return stored, nil // the route is unchanged, but storing it again records the new cluster id
	case stored.Equal(r):
		return nil, nil
	default:
		err = stored.checkReplacement(next)
	}
	if err != nil {
		return nil, err
	}
	if r.State >= protocol.RouteDeleting {
		next.Local = NoShare
	} else if stored != nil && stored.Local != NoShare {
		next.Local = stored.Local
	}
	return next, nil
}

// checkReplacement checks that next may replace r. next.Local must be the index of the placement that has this replica
// group's cluster id, or NoShare.
func (r *Route) checkReplacement(next *Route) error {
	switch {
	case next.ID != r.ID:
		return r.refusalError(protocol.CodeStaleRoute, "the name has route id %d, not %d; delete that topic first", r.ID, next.ID)
	case next.Epoch < r.Epoch || next.State < r.State:
		return r.refusalError(protocol.CodeStaleRoute, "it is %v in epoch %d and cannot become %v in epoch %d", r.State, r.Epoch, next.State, next.Epoch)
	case next.State == protocol.RouteDeleted && r.Local != NoShare:
		return r.refusalError(protocol.CodeRouteConflict, "this replica group still holds a share; set the state deleting first")
	case next.State == protocol.RouteDeleted:
		return nil
	case next.Epoch == r.Epoch:
		return r.refusalError(protocol.CodeRouteConflict, "a different route is stored for epoch %d; every change needs a new epoch", r.Epoch)
	case next.KeyPartitions != r.KeyPartitions:
		return r.refusalError(protocol.CodeRouteConflict, "the key modulus is %d and cannot change", r.KeyPartitions)
	}
	for i, s := range r.Shares {
		if i >= len(next.Shares) || next.Shares[i].Group != s.Group || next.Shares[i].Partitions != s.Partitions {
			return r.refusalError(protocol.CodeRouteConflict, "share %d must remain %d partitions in replica group %q; shares can only be appended", i, s.Partitions, s.Group)
		}
	}
	switch {
	case next.State == protocol.RouteDeleting || next.Local == r.Local:
		return nil
	case r.Local == NoShare && next.Local >= len(r.Shares): // this replica group gets a newly appended placement
		return nil
	case next.Local != NoShare:
		return r.refusalError(protocol.CodeRouteConflict, "the share of %q has this replica group's cluster id, but is not stored here; partitions cannot be moved",
			next.Shares[next.Local].Group)
	case next.Shares[r.Local].ClusterID != r.Shares[r.Local].ClusterID:
		return r.refusalError(protocol.CodeRouteConflict, "the share of %q is stored here and cannot be given to another cluster id", r.Shares[r.Local].Group)
	default: // this is a restored copy, and the route still names the original's cluster id
		return nil
	}
}

func (r *Route) refusalError(code protocol.ErrorCode, format string, args ...any) error {
	return fmt.Errorf("route of topic %.64q: %s: %w", r.Topic, fmt.Sprintf(format, args...), code)
}

// RouteUsage is a number of routes and their encoded size.
type RouteUsage struct{ Routes, Bytes int }

// CheckRouteRoom checks that storing r stays within MaxRoutes and MaxRouteBytes, counting both stored and proposed
// routes. It returns the usage that r adds. The error wraps protocol.CodeInvalidRoute.
func (s *State) CheckRouteRoom(r *Route, proposed RouteUsage) (RouteUsage, error) {
	added := RouteUsage{Routes: 1, Bytes: r.EncodedLen()}
	if stored := s.routes.table.Find(r.Topic); stored != nil {
		if added = (RouteUsage{Bytes: added.Bytes - stored.EncodedLen()}); added.Bytes <= 0 || r.State >= protocol.RouteDeleting {
			return RouteUsage{}, nil // a deletion must always be possible
		}
	}
	if len(s.routes.table)+proposed.Routes+added.Routes > MaxRoutes || s.routes.encodedBytes+proposed.Bytes+added.Bytes > MaxRouteBytes {
		return RouteUsage{}, r.refusalError(protocol.CodeInvalidRoute, "a replica group stores at most %d routes and %d MiB of them; delete spread topics",
			MaxRoutes, MaxRouteBytes>>20)
	}
	return added, nil
}
