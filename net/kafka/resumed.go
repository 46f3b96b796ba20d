package kafka

import (
	"log/slog"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const resendAfterRestoreText = "the partition was restored and an earlier batch was refused: reconnect and resend"

// ApproveSkip is called by a shard before it lets a producer skip the batches that a restore has lost. After a refusal
// on the connection, the gap may include the refused batch, and librdkafka would take this batch's OK as confirming
// that one too. The connection is closed instead, so that the producer begins again with its oldest batch.
func (r *pendingProduce) ApproveSkip() bool {
	if !r.c.pipeline.hadRefusal.Load() {
		return true
	}
	r.mustReconnect.Store(true)
	return false
}

// logResumed reports a batch whose predecessors a restore has lost. That happens at most once for each producer and
// partition of the backup, so it needs no rate limit.
func logResumed(log *slog.Logger, b *producedBatch) {
	log.Warn("a Kafka producer continues after a restore; what it wrote after the backup is lost",
		logevent.KafkaProducerResumed.Attr(), "topic", b.topic, "partition", b.partition,
		"producer_id", b.Producer.ID&^engine.KafkaProducerBit, "offset", b.First-1)
}
