package control

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

// defineNew gives a topic its definition just before its first share is opened to clients. held is the state of the
// group's route.
func (s *syncer) defineNew(ctx context.Context, r *Route, held protocol.RouteState, group string) {
	opens := held == protocol.RoutePlacing && r.State == protocol.RouteActive
	if s.definitions != nil && opens && r.Shares[0].Group == group {
		s.definitions.define(ctx, r)
	}
}

// fillShare gives a new share the topic's consumer groups, so that retention there waits for groups whose members are
// stopped. Until it succeeds the share counts as refused, and the other replica groups do not tell their clients of it.
func (s *syncer) fillShare(ctx context.Context, r *Registry, route *Route, share int) error {
	if s.definitions != nil {
		err := s.definitions.converge(ctx, route, share)
		if !errors.Is(err, definition.ErrIndependent) && !errors.Is(err, definition.ErrNoAuthority) {
			return err
		}
	}
	return s.copyGroups(ctx, r, route)
}

// copyGroups is fillShare for a topic or a replica group below feature level 3.
func (s *syncer) copyGroups(ctx context.Context, r *Registry, route *Route) error {
	var founders []protocol.Share
	for i, share := range route.Shares {
		// The token goes only to registered addresses. A route may have been adopted from a broker.
		if g, ok := r.Groups[share.Group]; ok && route.FirstPartition(i) < int(route.KeyPartitions) {
			founders = append(founders, g.share(int(share.Partitions)))
		}
	}
	ctx, cancel := netdial.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return s.broker.CopyGroups(ctx, route.Topic, founders)
}
