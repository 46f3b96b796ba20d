//go:build interop

package costs

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// franzOptions translates settings of the Java client.
func franzOptions(t *testing.T, config map[string]string) (options []kgo.Opt) {
	for name, value := range config {
		n, _ := strconv.ParseInt(value, 10, 32) // only the numeric settings use it
		millis := time.Duration(n) * time.Millisecond
		translations := map[string][]kgo.Opt{
			"bootstrap.servers":              {kgo.SeedBrokers(value)},
			"client.id":                      {kgo.ClientID(value)},
			"linger.ms":                      {kgo.ProducerLinger(millis)},
			"batch.size":                     {kgo.ProducerBatchMaxBytes(int32(n))},
			"compression.type":               {kgo.ProducerBatchCompression(codecs[value])},
			"acks=1":                         {kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite()},
			"transactional.id":               {kgo.TransactionalID(value)},
			"group.id":                       {kgo.ConsumerGroup(value)},
			"fetch.min.bytes":                {kgo.FetchMinBytes(int32(n))},
			"fetch.max.bytes":                {kgo.FetchMaxBytes(int32(n))},
			"max.partition.fetch.bytes":      {kgo.FetchMaxPartitionBytes(int32(n))},
			"fetch.max.wait.ms":              {kgo.FetchMaxWait(millis)},
			"isolation.level=read_committed": {kgo.FetchIsolationLevel(kgo.ReadCommitted())},
		}
		found := append(translations[name], translations[name+"="+value]...)
		if len(found) == 0 {
			t.Fatalf("no option of franz-go is known for %s=%s", name, value)
		}
		options = append(options, found...)
	}
	return options
}

func performWithFranz(t *testing.T, work task, ready func(), done func(time.Duration)) {
	ctx, cancel := context.WithTimeout(t.Context(), taskLimit)
	defer cancel()
	options, perform := franzOptions(t, work.Config), consumeWithFranz
	switch {
	case work.Values != "":
		perform = produceWithFranz
	case work.Config["group.id"] != "":
		options = append(options, kgo.ConsumeTopics(work.Topic))
	default:
		starts := map[int32]kgo.Offset{}
		for partition, offset := range work.Offsets {
			starts[int32(partition)] = kgo.NewOffset().At(offset)
		}
		options = append(options, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{work.Topic: starts}))
	}
	c, err := kgo.NewClient(options...)
	check(t, err)
	defer c.Close()
	done(perform(ctx, t, c, work, ready) / time.Duration(work.Messages))
}

func produceWithFranz(ctx context.Context, t *testing.T, c *kgo.Client, work task, ready func()) time.Duration {
	text, err := os.ReadFile(work.Values)
	check(t, err)
	values := bytes.Fields(text)
	if work.Transaction == 0 {
		check(t, c.ProduceSync(ctx, &kgo.Record{Topic: work.Topic}).FirstErr())
	}
	ready()
	var delays time.Duration
	var failure error
	for i := range work.Messages {
		if work.Transaction > 0 && i%work.Transaction == 0 {
			check(t, c.BeginTransaction())
		}
		record := &kgo.Record{Topic: work.Topic, Key: []byte(strconv.Itoa(i)), Value: values[i%len(values)]}
		c.Produce(ctx, record, func(r *kgo.Record, err error) {
			delays += time.Since(r.Timestamp)
			failure = cmp.Or(failure, err)
		})
		if work.Transaction > 0 && (i+1)%work.Transaction == 0 {
			check(t, c.Flush(ctx))
			check(t, c.EndTransaction(ctx, kgo.TryCommit))
		}
		time.Sleep(time.Duration(work.PauseMs) * time.Millisecond)
	}
	check(t, c.Flush(ctx))
	check(t, failure)
	return delays
}

func consumeWithFranz(ctx context.Context, t *testing.T, c *kgo.Client, work task, ready func()) time.Duration {
	read := func(messages int) (delays time.Duration) {
		for messages > 0 {
			fetches := c.PollFetches(ctx)
			check(t, fetches.Err())
			now := time.Now()
			fetches.EachRecord(func(r *kgo.Record) { delays += now.Sub(r.Timestamp) })
			messages -= fetches.NumRecords()
		}
		return delays
	}
	read(work.Warmup)
	ready()
	return read(work.Messages)
}
