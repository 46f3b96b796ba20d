package engine

import (
	"context"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/txn/txnrange"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal/image"
)

// KafkaTransactions runs f with the coordinator of Kafka transactions; see coord.Coordinator.KafkaTransactions.
func (e *Engine) KafkaTransactions(f func(*kafkatxn.Machine)) error {
	return e.coord.KafkaTransactions(f)
}

// KafkaProducers returns a set that has the id of every Kafka producer that the topic's deduplication state remembers.
func (e *Engine) KafkaProducers(ctx context.Context, topic uint16) (map[int64]bool, error) {
	producers, replies := map[int64]bool{}, e.shards.KafkaProducerIDs(topic)
	for range e.shards {
		select {
		case ids := <-replies:
			for _, id := range ids {
				producers[id] = true
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return producers, nil
}

// KafkaTxStats returns statistics about Kafka transactions. It never waits for a disk. Any goroutine may call it.
func (e *Engine) KafkaTxStats() coord.KafkaTxStats { return e.coord.KafkaTxStats() }

// FenceKafkaTransactions edits the shard states that were read from a backup, so that the restored broker has no open
// Kafka transaction and rejects all earlier transactional producers. Use it unless the backup is final, because
// otherwise the original broker may have accepted more writes after the backup.
func FenceKafkaTransactions(states []image.State) error {
	return txnrange.FenceRestoredBackup(states)
}
