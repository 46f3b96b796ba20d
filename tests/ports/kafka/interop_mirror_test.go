//go:build interop

package kafka

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// MirrorMaker runs on Connect's runtime, which this test therefore covers. An aborted transaction makes the offsets
// differ, and the topic gains a partition during the copy.
func TestSoakMirrorMaker_MovesATopicAndItsGroup(t *testing.T) {
	t.Parallel()
	p := newPipeline(t)
	mirrorMaker, err := jvm.ToolWith(connectPOM, "org.apache.kafka.connect.mirror.MirrorMaker")
	check(t, err)
	kafka, err := jvm.StartKafka(p.ctx, t.TempDir(), nil)
	check(t, err)
	defer kafka.Stop()
	manual := kgo.RecordPartitioner(kgo.ManualPartitioner())
	source := newClient(t, kafka.Addr, p.options(kgo.TransactionalID("shop"), manual)...)
	admin := kadm.NewClient(source)
	_, err = admin.CreateTopic(p.ctx, 1, 1, map[string]*string{"retention.ms": new("86400000")}, "orders")
	check(t, err)

	var want []string
	publish := func(partition int32, commit kgo.TransactionEndTry) {
		check(t, source.BeginTransaction())
		var positions kadm.Offsets
		for i := range 20 {
			r := &kgo.Record{Topic: "orders", Partition: partition, Value: fmt.Append(nil, partition, commit, i)}
			check(t, source.ProduceSync(p.ctx, r).FirstErr())
			if commit {
				want = append(want, string(r.Value))
			}
			positions.AddOffset("orders", partition, r.Offset+1, -1)
		}
		check(t, source.EndTransaction(p.ctx, commit))
		check(t, admin.CommitAllOffsets(p.ctx, "billing", positions))
	}
	copied := func() error {
		positions, _ := p.admin.FetchOffsets(p.ctx, "billing")
		sum := 0
		positions.Each(func(o kadm.OffsetResponse) { sum += int(o.At) })
		if sum != len(want) {
			return fmt.Errorf("at %d of %d", sum, len(want))
		}
		return nil
	}
	publish(0, kgo.TryAbort)
	publish(0, kgo.TryCommit)
	began := time.Now()
	stop := p.launcher(mirrorMaker, mirrorProperties(t, kafka.Addr, p.cluster.KafkaAddrs()))()
	defer stop()
	check(t, await.Poll(p.ctx, "the group is at the end of the copy", copied))
	t.Log("the first partition and its position are copied after", time.Since(began))
	_, err = admin.CreatePartitions(p.ctx, 1, "orders")
	check(t, err)
	check(t, await.Poll(p.ctx, "the producer knows the new partition", func() error {
		source.ForceMetadataRefresh()
		leader, _, _ := source.PartitionLeader("orders", 1)
		if leader < 0 {
			return fmt.Errorf("its leader is %d", leader)
		}
		return nil
	}))
	publish(1, kgo.TryCommit)
	check(t, await.Poll(p.ctx, "the group is at the end of the new partition", copied))
	t.Log("the added partition and its position are copied after", time.Since(began))
	stop()

	after := []string{"after 0", "after 1"}
	producer := p.client(manual)
	for i, value := range after {
		r := &kgo.Record{Topic: "orders", Partition: int32(i), Value: []byte(value)}
		check(t, producer.ProduceSync(p.ctx, r).FirstErr())
	}
	expectValues(p.ctx, t, p.client(kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("billing")), after)
	expectValues(p.ctx, t, p.client(kgo.ConsumeTopics("orders")), append(want, after...))
	leader := p.cluster.Leader()
	out := runCLI(p.ctx, t, p.cluster.Node(leader), "topics", "describe", "orders")
	if !strings.Contains(out, "86400000") {
		t.Errorf("the retention was not copied:\n%s", out)
	}
}

// mirrorProperties saves MirrorMaker's properties with the test's addresses, and returns the file's path.
func mirrorProperties(t *testing.T, from, to string) string {
	saved, err := os.ReadFile("testdata/mm2.properties")
	check(t, err)
	text := strings.NewReplacer("kafka.example.com:9092", from, "127.0.0.1:9092", to).Replace(string(saved))
	for _, topic := range []string{"config", "offset", "status"} { // this Kafka has one broker
		text += "kafka." + topic + ".storage.replication.factor = 1\n"
	}
	text += "plugin.discovery = service_load\nmortarmq.plugin.discovery = service_load\n" // a faster start
	return fixture.File(t, "mm2.properties", text)
}

// expectValues requires a consumer's first messages to have these values, in any order.
func expectValues(ctx context.Context, t *testing.T, c *kgo.Client, want []string) {
	t.Helper()
	var got []string
	for len(got) < len(want) && ctx.Err() == nil {
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("consumed %q, want %q", got, want)
	}
}
