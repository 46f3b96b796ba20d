package engine

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/protocol"
)

// KafkaProducerBit is set in every EpochProducer's ID. It also distinguishes Kafka's producer id 0 from the native id
// 0, which means "no producer".
const KafkaProducerBit = producer.KafkaBit

// Append queues a request to publish one batch on its partition's shard. Unlike other publishes, it is not refused when
// the queue is full, so the caller must first wait until Admits returns true. The partition must exist, and the feature
// level must allow batches.
func (in *Ingress) Append(a *port.Append) {
	if a.Transactional || a.Import.First != 0 {
		a.Durability = protocol.DurabilityQuorum
	}
	i := in.engine.shardIndex(a.Topic.ID, a.Partition)
	in.engine.shards[i].AddAppend(in.batchForNextPublish(i), a)
}

// Admits reports whether the shard's queue has space for the given Append. As the queue fills, the topics with the most
// queued data are refused first.
func (in *Ingress) Admits(a *port.Append) bool {
	return !in.engine.shardOf(a.Topic.ID, a.Partition).IsQueueTooFull(a.Topic.ID, a.Size())
}

// Congested reports whether the queue of a partition's shard is too full for a large batch of that topic.
func (in *Ingress) Congested(topic, partition uint16) bool {
	return in.engine.shardOf(topic, partition).IsQueueTooFull(topic, protocol.MaxFrameSize)
}
