package kafka

import (
	"context"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// Groups describes the Kafka groups that q's Topic and Group select, sorted by name. e is this node's engine, whether or not it leads.
func (s *Server) Groups(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error) {
	return s.groups.Stats(ctx, e, q)
}

// CorruptGroups returns the sorted names of the groups whose stored offsets, and whose stored members or configs,
// cannot be decoded. It does not block. Only the leader knows of any.
func (s *Server) CorruptGroups() (offsets, members []string) {
	found := s.groups.Corruption()
	return found.Offsets, found.Members
}
