package engine

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/protocol"
)

// Append is a request to publish one batch. Its result is reported in its fields instead of a response frame. The
// engine owns it from Ingress.Append until its Sink is called.
type Append = port.Append

// EpochProducer identifies a batch for deduplication as Kafka does, by producer id, epoch and sequence. Sequences count
// from 0 in each epoch and wrap at 2^31.
type EpochProducer = port.EpochProducer

// Schedule says when the messages of an Append are due. The zero value means at once.
type Schedule = port.Schedule

// BatchPart holds consecutive messages of an Append that are due at the same time.
type BatchPart = port.BatchPart

// Import gives the position of a batch, or of a gap in the sequences, in a topic that is being copied from Kafka.
type Import = port.Import

// ImportingText is the reason why a topic that is being copied from Kafka refuses other writers.
const ImportingText = port.ImportingText

// AppendSink receives finished Appends, on any goroutine and possibly before Ingress.Append returns. It must not block.
type AppendSink = port.AppendSink

// KafkaProducerBit is set in every EpochProducer's ID. It also distinguishes Kafka's producer id 0 from the native id
// 0, which means "no producer".
const KafkaProducerBit = producer.KafkaBit

// Append queues a request to publish one batch on its partition's shard. Unlike other publishes, it is not refused when
// the queue is full, so the caller must first wait until Admits returns true. The partition must exist, and the feature
// level must allow batches.
func (in *Ingress) Append(a *Append) {
	if a.Transactional || a.Import.First != 0 {
		a.Durability = protocol.DurabilityQuorum
	}
	i := in.engine.shardIndex(a.Topic.ID, a.Partition)
	in.engine.shards[i].AddAppend(in.batchForNextPublish(i), a)
}

// Admits reports whether the shard's queue has space for the given Append. As the queue fills, the topics with the most
// queued data are refused first.
func (in *Ingress) Admits(a *Append) bool {
	return !in.engine.shardOf(a.Topic.ID, a.Partition).IsQueueTooFull(a.Topic.ID, a.Size())
}

// Congested reports whether the queue of a partition's shard is too full for a large batch of that topic.
func (in *Ingress) Congested(topic, partition uint16) bool {
	return in.engine.shardOf(topic, partition).IsQueueTooFull(topic, protocol.MaxFrameSize)
}
