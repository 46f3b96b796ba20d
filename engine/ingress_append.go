package engine

import (
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/producer"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Append is the publish of one batch whose outcome is reported as values instead of a frame. It belongs to the engine from Ingress.Append
// until its Sink is called.
type Append struct {
	Topic     *coord.Topic
	Partition uint16
	// Batch is a validated batch. If it is nil, nothing is stored and only Committed and Last are reported.
	Batch []byte
	// Flags are added to the record's. The feature level must allow them.
	Flags uint16
	// Durability overrides the topic's unless it is zero.
	Durability protocol.Durability
	// Producer is zero for a publish without deduplication.
	Producer EpochProducer
	Sink     AppendSink

	// First is the sequence of the batch's first message.
	First uint64
	// TimeMs is the record's timestamp or, if Resent, that of the partition's last record.
	TimeMs uint64
	// Resent is set if the batch was taken for a duplicate and not stored. The caller must settle Doubt before it
	// reports success.
	Resent bool
	Doubt  producer.Doubt
	// Committed and Last are the partition's last committed and last assigned sequences.
	Committed, Last uint64
	// Code and Text say why the batch was refused; Code is 0 if it was not. With Uncertain it may be committed nevertheless.
	Code      protocol.ErrorCode
	Text      string
	Uncertain bool
}

// KafkaProducerBit is set in every EpochProducer's ID. It also keeps Kafka's id 0 apart from "no producer".
const KafkaProducerBit = producer.KafkaBit

// EpochProducer numbers a batch as Kafka does: sequences count from 0 in each epoch and wrap at 2^31.
type EpochProducer struct {
	ID       uint64 // with KafkaProducerBit
	Epoch    uint16 // below 2^15
	Sequence uint32 // of the first message
	// Resume has no effect: as in Kafka, an unknown producer may always start at any sequence.
	Resume bool
}

// AppendSink receives finished Appends, on any goroutine and possibly before Ingress.Append returns. It must not block.
type AppendSink interface{ Appended(*Append) }

// Append queues a for its shard. Unlike the other publishes it is not refused when the queue is full: the caller waits while Congested.
// The partition must exist, and the feature level must allow batches.
func (in *Ingress) Append(a *Append) {
	sh := in.eng.shardOf(a.Topic.ID, a.Partition)
	if code, text := sh.writable(); code != 0 {
		a.refuse(code, text, false)
		return
	}
	r := pubRequest{
		typed: a, op: protocol.OpPubBatch, topic: a.Topic.ID, incarnation: a.Topic.Incarnation, partition: a.Partition,
		producerID: a.Producer.ID, durability: a.Durability, owned: -1,
	}
	if r.durability == protocol.DurabilityTopic {
		r.durability = a.Topic.Durability
	}
	if a.Batch != nil {
		r.count = uint32(batch.Count(a.Batch))
	}
	in.enqueue(sh, &r, len(a.Batch))
}

// Congested reports whether the queue of a partition's shard is full.
func (in *Ingress) Congested(topic, partition uint16) bool {
	return in.eng.shardOf(topic, partition).queued.Load() > maxQueuedBytes
}

func (a *Append) finish(part *partition, first uint64) {
	a.First, a.Committed, a.Last, a.Code = first, uint64(part.committed), uint64(part.last), 0
	a.Sink.Appended(a)
}

func (a *Append) refuse(code protocol.ErrorCode, text string, uncertain bool) {
	a.Code, a.Text, a.Uncertain = code, text, uncertain
	a.Sink.Appended(a)
}

func (p EpochProducer) position() producer.Position {
	return producer.Position{Epoch: p.Epoch, Sequence: p.Sequence}
}
