package client

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// skippableDeadLetterPlacements returns the indexes of the shares of a dead-letter topic that the caller need not wait
// for. Such a share meets two conditions. Its replica group is unreachable or denies access, and it holds no part of
// any topic that the consumer group reads. The result is empty for other topics.
func (c *Client) skippableDeadLetterPlacements(ctx context.Context, route *Route) (skipped map[int]bool) {
	home := route.ShareOf(c.ClusterID())
	if !isDeadLetterTopic(route.Topic) || len(route.Shares) < 2 || home < 0 {
		return nil
	}
	grace := otherPlacementsTimeout
	if deadline, ok := ctx.Deadline(); ok {
		grace = min(grace, time.Until(deadline)/3)
	}
	ctx, cancel := netdial.WithTimeout(ctx, grace)
	defer cancel()
	sources, problems := make([]*stat.LetterSources, len(route.Shares)), make([]error, len(route.Shares))
	// Failures are not returned here, because the caller's own requests will report them.
	_ = c.EachShare(ctx, *route, func(ctx context.Context, i int, share *Client) error {
		sources[i], problems[i] = share.deadLetterSources(ctx, route.Topic)
		if i == home && (sources[i] == nil || !sources[i].Plain) {
			cancel() // every share is needed
		}
		return nil
	})
	unrelated := stat.UnrelatedGroups(sources[home], sources)
	skipped = map[int]bool{}
	for i, s := range route.Shares {
		if problems[i] != nil && unrelated[s.Group] {
			skipped[i] = true
			c.cfg.Logger.Warn("continuing without an unreachable replica group that holds none of the consumer group's topics",
				"topic", route.Topic, "replica_group", s.Group, "error", problems[i])
		}
	}
	return skipped
}

// deadLetterSources asks the leader of c's own replica group about the topics whose messages a dead-letter topic can
// receive.
func (c *Client) deadLetterSources(ctx context.Context, topic string) (*stat.LetterSources, error) {
	text, err := c.ShareStats(ctx, protocol.Stats{Topic: topic, Routes: true})
	if err != nil {
		return nil, err
	}
	var report stat.Report
	if err := json.Unmarshal(text, &report); err != nil {
		return nil, fmt.Errorf("decoding statistics: %w", err)
	}
	if report.LetterSources == nil { // statistics leave out what the user may not see
		if _, err := c.lookUpLocal(ctx, topic); isAuthOrAccessError(err) {
			return nil, err
		}
	}
	return report.LetterSources, nil
}

// skipUnrelatedPlacements marks the slots of the shares that skippableDeadLetterPlacements returns. Call it before any
// share is opened.
func (s *placementSessions[T]) skipUnrelatedPlacements(ctx context.Context) {
	v := s.currentView.Load()
	for i := range s.client.skippableDeadLetterPlacements(ctx, v.route) {
		v.slots[i].notAwaited, v.slots[i].addedLater = true, true
	}
}

// routeWithoutSkipped returns a copy of the route without the skipped shares. Partition numbers computed from it are
// not valid.
func (s *placementSessions[T]) routeWithoutSkipped() *Route {
	v := s.currentView.Load()
	route := *v.route
	route.Shares = slices.DeleteFunc(slices.Clone(route.Shares), func(share Share) bool { return s.isSkipped(share.Group) })
	route.KeyPartitions -= uint16(len(v.route.Shares) - len(route.Shares)) // each share has one partition
	return &route
}

func (s *placementSessions[T]) isSkipped(group string) bool {
	return slices.ContainsFunc(s.currentView.Load().slots, func(slot *placementSlot[T]) bool {
		return slot.notAwaited && slot.replicaGroup == group
	})
}
