package kafka

import (
	"log/slog"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const resendAfterRestoreText = "the partition was restored and an earlier batch was refused: reconnect and resend"

// ApproveSkip is called by a shard before it accepts a gap in a producer's sequence numbers, which a restore from a
// backup can cause.
//
// It refuses if any batch on this connection was refused earlier. The gap may then include that batch, and librdkafka
// would take the success of this batch as confirming the refused one too. The connection is closed instead, so that the
// producer resends from its oldest unconfirmed batch.
func (r *pendingProduce) ApproveSkip() bool {
	if !r.conn.pipeline.hadRefusal.Load() {
		return true
	}
	r.mustReconnect.Store(true)
	return false
}

// logProducerResumed logs that a producer continues although a restore has lost its previous batches. That happens at
// most once for each producer and partition in the backup, so the message needs no rate limit.
func logProducerResumed(log *slog.Logger, b *producedBatch) {
	log.Warn("a Kafka producer continues after a restore; what it wrote after the backup is lost",
		logevent.KafkaProducerResumed.Attr(), "topic", b.topic, "partition", b.partition,
		"producer_id", b.Producer.ID&^engine.KafkaProducerBit, "offset", b.First-1)
}
