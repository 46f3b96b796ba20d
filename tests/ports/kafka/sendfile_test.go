package kafka

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestSendfile_ByDefaultAFollowerSendsFilesButNoDamage(t *testing.T) {
	t.Parallel()
	f, ctx := site.Prepare(t, site.Options{Nodes: 3, Kafka: true}), longContext(t)
	for id, n := range f.Nodes {
		n.Config["rack"] = rackOf(id)
	}
	f.Start().AwaitFeatures()
	producer := newClient(t, f.KafkaAddrs(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	_, err := kadm.NewClient(producer).CreateTopic(ctx, 1, -1, nil, "orders")
	check(t, err)
	value, damage := bytes.Repeat([]byte("v"), 200_000), []byte("damaged bytes")
	for range 4 {
		check(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: value}).FirstErr())
	}
	follower := (f.Leader() + 1) % harness.ClusterSize
	w := dial(ctx, t, f.Nodes[follower].KafkaAddr)
	await.True(t, "the follower has the messages", func() bool {
		return w.fetchInRack(follower, "orders").HighWatermark == 4
	})
	f.Stop(follower) // takes a checkpoint, and empties the tail
	f.Restart(follower)
	w = dial(ctx, t, f.Nodes[follower].KafkaAddr)
	await.True(t, "the follower uses sendfile", func() bool {
		return bytes.Contains(w.fetchInRack(follower, "orders").RecordBatches, value) &&
			f.Metrics(follower).Sum("mortarmq_kafka_sendfile_bytes_total") > 0
	})

	paths, err := filepath.Glob(filepath.Join(f.Nodes[follower].DataDir, "topics", "1", "0", "*.mqs"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("segments %v: %v", paths, err)
	}
	segment, err := os.OpenFile(paths[0], os.O_WRONLY, 0)
	check(t, err)
	_, err = segment.WriteAt(damage, int64(len(value)/2))
	check(t, err)
	check(t, segment.Close())
	if bytes.Contains(w.fetchInRack(follower, "orders").RecordBatches, damage) {
		t.Error("the damage was served")
	}
}
