package engine

import (
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/producer"
	"github.com/mortarmq/mortarmq/protocol"
)

// Append is the publish of one batch whose outcome is reported as values instead of a frame. It belongs to the engine
// from Ingress.Append until its Sink is called.
type Append = port.Append

// EpochProducer numbers a batch as Kafka does: sequences count from 0 in each epoch and wrap at 2^31.
type EpochProducer = port.EpochProducer

// Import places a batch or a gap in a topic that is being copied from Kafka.
type Import = port.Import

// ImportingText is the reason why a topic that is being copied from Kafka refuses other writers.
const ImportingText = port.ImportingText

// AppendSink receives finished Appends, on any goroutine and possibly before Ingress.Append returns. It must not block.
type AppendSink = port.AppendSink

// KafkaProducerBit is set in every EpochProducer's ID. It also keeps Kafka's id 0 apart from "no producer".
const KafkaProducerBit = producer.KafkaBit

// Append queues a for its shard. Unlike the other publishes it is not refused when the queue is full: the caller waits
// until Admits. The partition must exist, and the feature level must allow batches.
func (in *Ingress) Append(a *Append) {
	if a.Transactional || a.Import.First != 0 {
		a.Durability = protocol.DurabilityQuorum
	}
	i := in.eng.shardIndex(a.Topic.ID, a.Partition)
	in.eng.shards[i].Append(in.batch(i), a)
}

// Admits reports whether the queue of a's shard has space for it. The topics that have queued the most wait first.
func (in *Ingress) Admits(a *Append) bool {
	return !in.eng.shardOf(a.Topic.ID, a.Partition).Congested(a.Topic.ID, len(a.Batch))
}

// Congested reports whether the queue of a partition's shard is too full for a large batch of that topic.
func (in *Ingress) Congested(topic, partition uint16) bool {
	return in.eng.shardOf(topic, partition).Congested(topic, protocol.MaxFrameSize)
}
