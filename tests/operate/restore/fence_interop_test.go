//go:build interop

package restore

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A write stores a value in the topic "mixed". It returns nil if the broker has acknowledged that.
type write func(ctx context.Context, value []byte) error

// writers returns every way to store a message.
func writers(t *testing.T, s *deployment, c *client.Client) map[string]write {
	all := map[string]write{}
	for _, d := range []protocol.Durability{protocol.DurabilityMemory, protocol.DurabilityLocal, protocol.DurabilityQuorum} {
		p, err := c.NewProducer(site.Context(t), "mixed", client.ProducerOptions{Durability: d})
		check(t, err)
		all[fmt.Sprint(d)] = func(ctx context.Context, value []byte) error {
			_, err := p.Send(ctx, client.Record{Value: value})
			return err
		}
	}
	tx, err := c.NewTxProducer(site.Context(t), "mixed", "checkout", client.TxProducerOptions{CheckAfter: time.Hour})
	check(t, err)
	all["transaction"] = func(ctx context.Context, value []byte) error {
		h, err := tx.Prepare(ctx, client.Record{Value: value})
		if err == nil {
			_, err = tx.Commit(ctx, h)
		}
		return err
	}
	for name, options := range map[string][]kgo.Opt{"kafka-all": nil, "kafka-1": {kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck())}} {
		k, err := kgo.NewClient(append(options, kgo.SeedBrokers(s.Nodes[0].KafkaAddr), kgo.ProducerLinger(0))...)
		check(t, err)
		t.Cleanup(k.Close)
		all[name] = func(ctx context.Context, value []byte) error {
			done := make(chan error, 1) // ProduceSync outlasts ctx if the record is in flight
			k.Produce(ctx, &kgo.Record{Topic: "mixed", Value: value}, func(_ *kgo.Record, err error) { done <- err })
			select {
			case err := <-done:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	return all
}

// commitOffset reports whether the node has accepted a Kafka offset.
func commitOffset(d *harness.Daemon, offset int64) bool {
	resp, err := kafkaRequest(d, &kmsg.OffsetCommitRequest{Version: 2, Group: "kafka", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: "mixed", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}},
	}}})
	return err == nil && resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode == 0
}

// testFinalBackup writes in every way while the fence is set and the source is disturbed. The backup must have all that was acknowledged.
func testFinalBackup(t *testing.T, s *deployment, disturb func()) {
	tr := startTraffic(t, s)
	s.cli("topics create mixed --partitions 3")
	c := dial(t, s.Addrs())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var (
		wg           sync.WaitGroup
		acknowledged sync.Map
		offset       atomic.Int64
	)
	kinds := writers(t, s, c)
	for kind, send := range kinds {
		for writer := range 4 {
			wg.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					if value := fmt.Sprintf("%s %d %d", kind, writer, n); send(ctx, []byte(value)) == nil {
						acknowledged.Store(value, true)
						acknowledged.Store(kind, false)
					}
				}
			})
		}
	}
	nodes := s.Nodes
	wg.Go(func() {
		for n := int64(1); ctx.Err() == nil; n++ {
			if commitOffset(nodes[int(n)%len(nodes)].Daemon(), n) {
				offset.Store(n)
			}
			time.Sleep(time.Millisecond)
		}
	})
	await.Until(t, "every writer is acknowledged", func() error {
		for kind := range kinds {
			if _, ok := acknowledged.Load(kind); !ok || offset.Load() == 0 {
				return fmt.Errorf("no acknowledgement for %s, or for a Kafka offset", kind)
			}
		}
		return nil
	})
	tr.awaitProgress(t)
	backup := t.TempDir()
	s.cli("backup %s --final", backup)
	disturb()
	s.awaitMetric("mortarmq_writes_fenced", 1)
	time.Sleep(time.Second) // lets the writers retry
	cancel()
	c.Close()
	wg.Wait()
	tr.stop()

	verifyRestored(t, backup, tr.snapshot(), tr.snapshot())
	target := newStandalone(t)
	restore(t, backup, target.Nodes[0].DataDir)
	for _, m := range readAll(t, dial(t, target.start().Addrs()), "mixed") {
		acknowledged.Delete(string(m.Value))
	}
	for value, isMessage := range acknowledged.Range {
		if isMessage.(bool) {
			t.Errorf("%q was acknowledged, but is not in the final backup", value)
		}
	}
	resp, err := kafkaRequest(target.Broker(),
		&kmsg.OffsetFetchRequest{Version: 1, Group: "kafka", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "mixed", Partitions: []int32{0}}}})
	check(t, err)
	if got := resp.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset; got < offset.Load() {
		t.Errorf("the Kafka offset %d was acknowledged, but the final backup has %d", offset.Load(), got)
	}
}

func TestInteropFinalBackup_HasAllThatAStandaloneBrokerAcknowledged(t *testing.T) {
	t.Parallel()
	s := newStandalone(t).start()
	testFinalBackup(t, s, func() {
		time.Sleep(200 * time.Millisecond) // lets late acknowledgements arrive
		s.Kill()
		s.start()
	})
}

func TestInteropFinalBackup_HasAllThatAClusterAcknowledged(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.Start()
	testFinalBackup(t, c, func() {
		time.Sleep(200 * time.Millisecond) // lets late acknowledgements arrive
		leader := c.Leader()
		c.Node(leader).Kill()
		c.start(leader)
	})
}
