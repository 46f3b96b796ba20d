package kafka

import (
	"context"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/lag"
)

// Groups describes the Kafka groups that match q.Topic and q.Group, sorted by name. e is this node's engine, whether or
// not the node leads.
func (s *Server) Groups(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error) {
	if q.Group == "" {
		select {
		case s.listingGroups <- struct{}{}:
			defer func() { <-s.listingGroups }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	list, err := s.groupCoordinator.Stats(ctx, e, q)
	if err != nil {
		return nil, err
	}
	if v := s.opts.Broker.View(); v.Writable && v.Registry != nil {
		s.timeLags.Fill(ctx, list, lag.Source{
			Context: s.ctx, Now: e.WallClock().Now(), Topic: v.Registry.ByName, FindAges: s.homeLink.FindAges,
		})
	} else {
		s.timeLags.Clear()
	}
	return list, nil
}

// CorruptGroups returns two sorted lists of group names. offsets has the groups with a stored offset that cannot be
// decoded, and members has those with a stored member or config that cannot be decoded. It does not block. On a
// follower both lists are empty.
func (s *Server) CorruptGroups() (offsets, members []string) {
	found := s.groupCoordinator.CorruptGroups()
	return found.WithCorruptOffsets, found.WithCorruptMembers
}
