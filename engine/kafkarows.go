package engine

import (
	"context"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// WriteKafkaRows changes the Kafka listener's replicated table; see coord.Coordinator.WriteKafkaRows.
func (e *Engine) WriteKafkaRows(rows []coord.Row, done func(error)) {
	e.coord.WriteKafkaRows(rows, done)
}

// KafkaRows returns the committed rows of that table.
func (e *Engine) KafkaRows(ctx context.Context) ([]coord.Row, error) { return e.coord.KafkaRows(ctx) }

// KafkaMembers returns the replicated table of the members of Kafka groups.
func (e *Engine) KafkaMembers() coord.Table { return e.coord.KafkaMembers() }

// KafkaGroups returns another table of Kafka groups; see coord.Coordinator.KafkaGroups.
func (e *Engine) KafkaGroups() coord.Table { return e.coord.KafkaGroups() }
