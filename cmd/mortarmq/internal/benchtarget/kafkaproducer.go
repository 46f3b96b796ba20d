package benchtarget

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
)

const (
	// kafkaBatchBytes fits Kafka's default max.message.bytes. A larger message gets a batch of its own.
	kafkaBatchBytes = 1_000_000
	// minKafkaBatchBytes is the lowest limit that the client accepts.
	minKafkaBatchBytes = 512
	// batchOverheadBytes is the most that the protocol adds to a single value, and recordOverheadBytes about what it
	// adds to each further one.
	batchOverheadBytes  = 96
	recordOverheadBytes = 8
	// kafkaBufferBytes bounds the values in flight.
	kafkaBufferBytes = 64 << 20
	// partitionTurnBytes go to one partition before the next one gets its turn, as in franz-go's default partitioner.
	partitionTurnBytes = 64 << 10
)

// kafkaProducer is the Producer of a kafka. Only one goroutine may send.
type kafkaProducer struct {
	client *kgo.Client
	// perTurn messages go to each of the partitions in turn.
	perTurn, partitions, sent uint64
}

func (k *kafka) NewProducer(ctx context.Context, deliveryTimeout time.Duration) (Producer, error) {
	size := k.topic.MessageBytes
	c, err := k.newClient(
		kgo.DefaultProduceTopic(k.topic.Name), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(int32(k.batchBytes())),
		kgo.MaxBufferedRecords(producerWindow), kgo.MaxBufferedBytes(max(kafkaBufferBytes, size)),
		kgo.RecordDeliveryTimeout(cmp.Or(deliveryTimeout, kafkaStallLimit)),
		kgo.AllowIdempotentProduceCancellation(), // or else a message in flight to a dead broker never fails
		kgo.UnknownTopicRetries(-1),              // the topic is new
	)
	if err != nil {
		return nil, err
	}
	p := &kafkaProducer{client: c, partitions: uint64(cmp.Or(k.confirmed.partitions, k.topic.Partitions)),
		perTurn: uint64(max(1, partitionTurnBytes/(size+recordOverheadBytes)))}
	if err := p.prime(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("publish to topic %s: %w", k.topic.Name, err)
	}
	return p, nil
}

// batchLimit returns the lowest limit that the broker has confirmed or the user has given. The latter lets a user state
// a limit that the broker does not report.
func (k *kafka) batchLimit() (_ batchLimit, isKnown bool) {
	reported, isReported := batchLimitIn(k.confirmed.configs)
	given, isGiven := batchLimitIn(k.topic.Configs)
	if isGiven && (!isReported || given.bytes < reported.bytes) {
		return given, true
	}
	return reported, isReported
}

// batchBytes returns the size of the producer's largest batch. A message that exceeds the limit is sent anyway, so that
// the broker decides.
func (k *kafka) batchBytes() int {
	most := kafkaBatchBytes
	if limit, isKnown := k.batchLimit(); isKnown {
		most = min(most, limit.bytes)
	}
	return max(most, k.topic.MessageBytes+batchOverheadBytes, minKafkaBatchBytes)
}

// prime sends a record to every partition, so that electing leaders and connecting to them is not timed. Only these
// records have a key.
func (p *kafkaProducer) prime(ctx context.Context) error {
	first := kgo.AbortingFirstErrPromise(p.client)
	for partition := range int32(p.partitions) {
		p.client.Produce(ctx, &kgo.Record{Key: []byte("setup"), Partition: partition}, first.Promise())
	}
	if err := p.client.Flush(ctx); err != nil {
		return err
	}
	return first.Err()
}

func (p *kafkaProducer) SendFunc(ctx context.Context, r client.Record, done func(client.Result, error)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	record, tag := &kgo.Record{Value: r.Value, Partition: int32(p.sent / p.perTurn % p.partitions)}, r.Tag
	p.sent++
	p.client.Produce(ctx, record, func(_ *kgo.Record, err error) { done(client.Result{Tag: tag}, err) })
	return nil
}

func (p *kafkaProducer) Flush(ctx context.Context) error { return p.client.Flush(ctx) }

func (p *kafkaProducer) Close(context.Context) error {
	p.client.Close()
	return nil
}
