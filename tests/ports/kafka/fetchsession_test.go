package kafka

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const incrementalFetches = "mortarmq_kafka_incremental_fetches_total"

// fetchBytes counts the bytes of a client's Fetch requests and responses.
type fetchBytes struct{ atomic.Int64 }

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (n *fetchBytes) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	if kmsg.Key(key) == kmsg.Fetch {
		n.Add(int64(e.BytesWritten + e.BytesRead))
	}
}

// Each message gets a Fetch of its own, which is the worst case and does not depend on the machine's speed.
func TestFetchSession_IdlePartitionsCostNoBytes(t *testing.T) {
	const partitions, messages = 1000, 200
	t.Parallel()
	b, ctx := startBroker(t, nil), longContext(t)
	b.createTopic("orders", partitions)
	producer := newClient(t, b.addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	var with, without fetchBytes
	// The first Fetch may name only some of the partitions, and must not hold up the others for long.
	topic, wait := kgo.ConsumeTopics("orders"), kgo.FetchMaxWait(time.Second)
	consumers := []*kgo.Client{
		newClient(t, b.addr, topic, wait, kgo.WithHooks(&with)),
		newClient(t, b.addr, topic, wait, kgo.WithHooks(&without), kgo.DisableFetchSessions()),
	}
	for i := range int32(messages) {
		sent := &kgo.Record{Topic: "orders", Partition: i * 50 % partitions, Value: make([]byte, 1024)}
		check(t, producer.ProduceSync(ctx, sent).FirstErr())
		for _, c := range consumers {
			var records []*kgo.Record
			for len(records) == 0 {
				fetches := c.PollFetches(ctx)
				check(t, fetches.Err())
				records = fetches.Records()
			}
			if got := records[0]; got.Partition != sent.Partition || got.Offset != sent.Offset {
				t.Fatalf("message %d is offset %d of partition %d", i, got.Offset, got.Partition)
			}
		}
	}
	t.Logf("bytes per message: %d with a session, %d without", with.Load()/messages, without.Load()/messages)
	if with.Load() > 2800*messages || with.Load() > without.Load()/10 {
		t.Error("want at most 2,800 with a session, and a tenth of those without")
	}
	if m := b.Metrics(0); m.Sum("mortarmq_kafka_fetch_sessions") != 1 || m.Sum(incrementalFetches) < messages/2 {
		t.Error("the metrics do not show one session in use")
	}
}
