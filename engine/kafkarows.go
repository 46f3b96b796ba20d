package engine

import (
	"context"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// WriteKafkaRows writes rows to the replicated table of Kafka groups' offsets; see coord.Coordinator.WriteKafkaRows.
func (e *Engine) WriteKafkaRows(rows []coord.Row, done func(error)) {
	e.coord.WriteKafkaRows(rows, done)
}

// KafkaRows returns the committed rows of the table that WriteKafkaRows writes.
func (e *Engine) KafkaRows(ctx context.Context) ([]coord.Row, error) { return e.coord.KafkaRows(ctx) }

// KafkaMembers returns the replicated table of the members of Kafka groups.
func (e *Engine) KafkaMembers() coord.Table { return e.coord.KafkaMembers() }

// KafkaGroups returns the replicated table that holds the types and configs of Kafka groups, and the members of those
// that use the consumer protocol.
func (e *Engine) KafkaGroups() coord.Table { return e.coord.KafkaGroups() }
