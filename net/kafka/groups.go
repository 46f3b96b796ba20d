package kafka

import (
	"context"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Groups describes the Kafka groups that match q.Topic and q.Group, sorted by name. e is this node's engine, whether or
// not the node leads.
func (s *Server) Groups(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error) {
	return s.groupCoordinator.Stats(ctx, e, q)
}

// CorruptGroups returns two sorted lists of group names. offsets has the groups with a stored offset that cannot be
// decoded, and members has those with a stored member or config that cannot be decoded. It does not block. On a
// follower both lists are empty.
func (s *Server) CorruptGroups() (offsets, members []string) {
	found := s.groupCoordinator.CorruptGroups()
	return found.WithCorruptOffsets, found.WithCorruptMembers
}
