package kafkaimport

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/batch"
)

// offsetHeader is added to each message that goes back to Kafka. Its value is the offset in MortarMQ, in decimal.
const offsetHeader = "mortarmq-offset"

// originOf returns the offset that a message had in MortarMQ. Only the last header counts, because a topic can move
// back and forth more than once.
func originOf(m *message) (offset int64, ok bool) {
	if len(m.headers) == 0 || m.headers[len(m.headers)-1].Key != offsetHeader {
		return 0, false
	}
	offset, err := strconv.ParseInt(string(m.headers[len(m.headers)-1].Value), 10, 64)
	return offset, err == nil
}

// isDelayed reports whether a message is not due yet.
func isDelayed(m *message) bool {
	return slices.ContainsFunc(m.headers, func(h kmsg.Header) bool {
		if h.Key != batch.DueHeader {
			return false
		}
		dueMs, err := strconv.ParseInt(string(h.Value), 10, 64)
		return err == nil && dueMs > time.Now().UnixMilli()
	})
}

// backWriter appends messages to one partition in Kafka, as an idempotent producer with one batch in flight. kgo's
// producer would go on after a message that is too large, and leave a hole that resuming could not see.
type backWriter struct {
	kafka *cluster
	retry retrier
	partition
	producer producer
	// end is the offset that Kafka must give the next message.
	end int64
	// dryRun discards the messages once they are checked.
	dryRun bool

	// What the topic accepts: the size of a batch, and how far a timestamp may be from the present.
	maxBytes                int
	maxBeforeMs, maxAfterMs int64
	compacted               bool

	located bool
	node    int32
	queue   []message
	bytes   int
}

func (c *cluster) newProducer(ctx context.Context) (producer, error) {
	resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, c.client)
	if err != nil {
		return producer{}, c.failed("get a producer id", err)
	}
	return producer{id: resp.ProducerID, epoch: resp.ProducerEpoch}, c.check(resp.ErrorCode, nil, "get a producer id")
}

// prepare reads the topic's limits from one side, and gets a producer id.
func (w *backWriter) prepare(ctx context.Context, configured *cluster) error {
	set, err := configured.describeConfigs(ctx, topicResource(w.topic), anyConfig)
	if err != nil {
		return err
	}
	w.maxBytes, w.compacted = int(set.number(maxMessageBytes, maxEncodedBytes)), set.compacted()
	w.maxBeforeMs, w.maxAfterMs = math.MaxInt64, math.MaxInt64
	if set[timestampType] != "LogAppendTime" {
		either := set.number(maxTimeDifference, math.MaxInt64)
		w.maxBeforeMs, w.maxAfterMs = set.number(maxTimeBefore, either), set.number(maxTimeAfter, either)
	}
	if !w.dryRun {
		w.producer, err = w.kafka.newProducer(ctx)
	}
	return err
}

func (w *backWriter) nextOffset() int64 { return w.end + int64(len(w.queue)) }

// check fails if Kafka would refuse a message.
func (w *backWriter) check(m *message) error {
	refuse := func(problem, config string, needed int64) error {
		return exit.Refusedf("the message of %v at offset %d is %s for Kafka; raise the topic's %s there to %d, and "+
			"run this command again", w.partition, m.offset, problem, config, needed)
	}
	if m.timeMs >= 0 {
		switch age := time.Now().UnixMilli() - m.timeMs; {
		case age > w.maxBeforeMs:
			return refuse("too old", maxTimeBefore, math.MaxInt64)
		case -age > w.maxAfterMs:
			return refuse("too far in the future", maxTimeAfter, math.MaxInt64)
		}
	}
	if size := headerLen + m.size(); size > w.maxBytes && len(encodeBatch([]message{*m}, noProducer)) > w.maxBytes {
		return refuse("too large", maxMessageBytes, int64(size))
	}
	return nil
}

func (w *backWriter) add(ctx context.Context, m message) error {
	origin := kmsg.Header{Key: offsetHeader, Value: strconv.AppendInt(nil, m.offset, 10)}
	m.headers = append(slices.Clip(m.headers), origin)
	m.attributes &^= appendTimeFlag // only a broker may set it
	if headerLen+w.bytes+m.size() > min(w.maxBytes, maxEncodedBytes) {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	if err := w.check(&m); err != nil {
		return err
	}
	w.queue = append(w.queue, m)
	w.bytes += m.size()
	return nil
}

func (w *backWriter) flush(ctx context.Context) error {
	if len(w.queue) == 0 {
		return nil
	}
	if !w.dryRun {
		b := encodeBatch(w.queue, w.producer)
		be.PutUint64(b, 0) // producers send the base offset 0
		if err := w.retry.do(ctx, func() error { return w.send(ctx, b) }); err != nil {
			return err
		}
	}
	w.end += int64(len(w.queue))
	w.producer.sequence = int32((int64(w.producer.sequence) + int64(len(w.queue))) & math.MaxInt32)
	w.queue, w.bytes = nil, 0
	return nil
}

func (w *backWriter) send(ctx context.Context, b rawBatch) (err error) {
	if !w.located {
		w.node, err = w.kafka.locate(ctx, w.partition)
		if err != nil {
			return err
		}
	}
	w.located = false
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, writeTimeoutMs
	req.Topics = []kmsg.ProduceRequestTopic{
		{Topic: w.topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: w.index, Records: b}}},
	}
	resp, err := send[*kmsg.ProduceResponse](ctx, w.kafka, w.node, req)
	if err != nil {
		return w.kafka.failed(fmt.Sprint("append to ", w.partition), err)
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return fmt.Errorf("%s returned no result for %v", w.kafka.name, w.partition)
	}
	got := resp.Topics[0].Partitions[0]
	err = w.kafka.check(got.ErrorCode, got.ErrorMessage, "append the messages of %v from offset %d",
		w.partition, w.queue[0].offset)
	switch {
	case errors.Is(err, kerr.MessageTooLarge):
		return exit.Refusedf("%w; raise the topic's %s in Kafka to %d, and run this command again",
			err, maxMessageBytes, headerLen+w.bytes)
	case errors.Is(err, kerr.InvalidTimestamp):
		return exit.Refusedf("%w; raise the topic's %s and %s in Kafka, and run this command again",
			err, maxTimeBefore, maxTimeAfter)
	case err == nil && got.BaseOffset != w.end:
		return writtenByOthers(w.partition, w.end)
	}
	w.located = err == nil
	return err
}

func writtenByOthers(p partition, offset int64) error {
	return exit.Refusedf("another producer has written to %v in Kafka since the switch, at offset %d; "+
		"leave the topic out with --exclude", p, offset)
}
