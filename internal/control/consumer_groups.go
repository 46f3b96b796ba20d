package control

import (
	"context"

	"github.com/mortarmq/mortarmq/protocol"
)

// copyGroups creates a topic's consumer groups in its new share, so that retention there waits for groups whose members are stopped. Until it
// succeeds the share counts as refused, and the other replica groups do not tell their clients of it.
func (s *syncer) copyGroups(ctx context.Context, r *Registry, route *Route) error {
	var founders []protocol.Share
	for i, share := range route.Shares {
		// The token goes only to registered addresses. A route may have been adopted from a broker.
		if g, ok := r.Groups[share.Group]; ok && route.FirstPartition(i) < int(route.KeyPartitions) {
			founders = append(founders, g.share(int(share.Partitions)))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return s.broker.CopyGroups(ctx, route.Topic, founders)
}
