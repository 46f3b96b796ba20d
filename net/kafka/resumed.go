package kafka

import (
	"log/slog"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// logResumed reports a batch whose predecessors a restore has lost. That happens at most once for each producer and
// partition of the backup, so it needs no rate limit.
func logResumed(log *slog.Logger, b *producedBatch) {
	log.Warn("a Kafka producer continues after a restore; what it wrote after the backup is lost",
		logevent.KafkaProducerResumed.Attr(), "topic", b.topic, "partition", b.partition,
		"producer_id", b.Producer.ID&^engine.KafkaProducerBit, "offset", b.First-1)
}
