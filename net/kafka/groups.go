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
