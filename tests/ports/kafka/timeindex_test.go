package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// timedTopic is a partition of messages of 10 kB, each with the timestamp timedBaseMs plus its offset.
type timedTopic struct {
	*site.Fixture
	t     *testing.T
	count int64
}

const timedBaseMs = 1_700_000_000_000

func (p *timedTopic) fill(megabytes int) {
	c := newClient(p.t, p.KafkaAddrs(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer c.Close()
	value, records := make([]byte, 10_000), make([]*kgo.Record, 100*megabytes)
	for i := range records {
		records[i] = &kgo.Record{Topic: "timed", Value: value, Timestamp: time.UnixMilli(timedBaseMs + p.count)}
		p.count++
	}
	check(p.t, c.ProduceSync(longContext(p.t), records...).FirstErr())
}

// wantCheapLookups looks up the latest timestamp and a recent one at a node, and counts what its stores read.
func (p *timedTopic) wantCheapLookups(node int, when string) {
	p.t.Helper()
	const maxTimestamp, mostBytes = -3, 8 << 20
	readBytes := func() float64 { return p.Metrics(node).Sum("mortarmq_store_ring_read_bytes_total") }
	w, recent := dial(site.Context(p.t), p.t, p.Nodes[node].KafkaAddr), p.count*9/10
	for _, c := range []struct{ timeMs, offset int64 }{{maxTimestamp, p.count - 1}, {timedBaseMs + recent, recent}} {
		req := &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic: "timed", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: c.timeMs}},
		}}}
		var got kmsg.ListOffsetsResponseTopicPartition
		before := readBytes()
		await.Until(p.t, "the node serves lookups", func() error {
			got = w.do(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
			return kerr.ErrorForCode(got.ErrorCode)
		})
		read := readBytes() - before
		p.t.Logf("%s, the lookup of %d read %.2f MB", when, c.timeMs, read/1e6)
		if got.Offset != c.offset || read > mostBytes {
			p.t.Errorf("got offset %d, want %d for at most %d bytes", got.Offset, c.offset, mostBytes)
		}
	}
}

func testFirstLookups(t *testing.T, megabytes int) {
	config := site.Config{"scrub_bytes_per_second": 0} // its reads would be counted
	t.Run("one node", func(t *testing.T) {
		t.Parallel()
		b := startBroker(t, config)
		b.createTopic("timed", 1)
		p := &timedTopic{Fixture: b.Fixture, t: t}
		p.fill(megabytes / 2)
		b.Stop(0)
		b.Start()
		p.wantCheapLookups(0, "after a restart")
		p.fill(megabytes / 2)
		b.Kill()
		b.Start()
		p.wantCheapLookups(0, "after a kill")
		b.move()
		p.wantCheapLookups(0, "after a restore")
	})
	t.Run("three nodes", func(t *testing.T) {
		t.Parallel()
		f := site.Start(t, site.Options{Nodes: 3, Kafka: true, Config: config})
		f.AwaitFeatures()
		first := f.Leader()
		absent, other := (first+1)%3, (first+2)%3
		runCLI(site.Context(t), t, f.Node(first), "topics", "create", "timed", "--partitions", "1")
		f.Stop(absent)
		p := &timedTopic{Fixture: f, t: t}
		p.fill(megabytes)
		f.Launch(absent)
		f.AwaitHealthy()
		f.Transfer(absent)
		p.wantCheapLookups(absent, "after a catch-up")
		f.Kill(absent)
		p.wantCheapLookups(f.Leader(first, other), "after a failover")
	})
}

func TestTimeIndex_FirstLookupsReadLittle(t *testing.T) {
	t.Parallel()
	testFirstLookups(t, 40)
}

func TestSoakTimeIndex_FirstLookupsIn300MB(t *testing.T) {
	testsize.Soak(t)
	testFirstLookups(t, 300)
}
