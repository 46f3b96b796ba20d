package delivery

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestGrowth_OpenClientsFollow(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	d := site.Start(t, longLeases)
	c := site.Dial(t, d.Addrs(), client.WithBackoff(10*time.Millisecond, 100*time.Millisecond))
	_, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	harness.Check(t, err)
	last := func(_ []byte, partitions uint16) uint16 { return partitions - 1 }
	producer, err := c.NewProducer(ctx, "t", client.ProducerOptions{Route: last})
	harness.Check(t, err)
	tx, err := c.NewTxProducer(ctx, "t", "checkout", client.TxProducerOptions{
		Check: func(context.Context, client.TxCheck) (client.TxDecision, error) { return client.TxCommit, nil },
	})
	harness.Check(t, err)
	reader, err := c.NewReader(ctx, "t", client.ReaderOptions{From: client.Latest()})
	harness.Check(t, err)

	var seen sync.Map // by group and value
	groups := map[string]client.ConsumerOptions{
		"plain": {}, "pull": {Pull: true}, "ordered": {GroupSettings: []byte(`{"ordered":true}`)},
		"broadcast": {Broadcast: true}, "shared": {GroupSettings: []byte(`{"shared":true}`)},
	}
	for group, opts := range groups {
		opts.Start = protocol.StartLatest
		k, err := c.NewConsumer(ctx, "t", group, opts)
		harness.Check(t, err)
		go k.Run(ctx, func(_ context.Context, m *client.Message) error {
			seen.Store(group+string(m.Value), true)
			return nil
		})
	}

	// The clients learn of the first change by asking, and of the second when they reconnect.
	for _, count := range []uint16{3, 40} {
		var err error
		await.True(t, "the ordered group's last ACK is committed", func() bool {
			_, err = c.GrowTopic(ctx, "t", count, client.GrowOptions{})
			return !errors.Is(err, protocol.CodeKeysInUse)
		})
		harness.Check(t, err)
		if count == 40 {
			d.Restart()
		}
		await.True(t, "the producers know the new count", func() bool {
			return producer.Topic().Partitions == count && tx.Topic().Partitions == count
		})
		value := strconv.Itoa(int(count))
		stored, err := producer.Send(ctx, client.Record{Value: []byte(value)})
		harness.Check(t, err)
		if stored.Partition != count-1 || stored.Sequence != 1 {
			t.Fatalf("with %d partitions the message is stored at %+v", count, stored)
		}
		m, err := reader.Next(ctx)
		harness.Check(t, err)
		if string(m.Value) != value {
			t.Fatalf("the reader got %q, want %q", m.Value, value)
		}
		for group := range groups {
			await.True(t, group+" has it", func() bool { _, ok := seen.Load(group + value); return ok })
		}
	}
	for key := range 20 {
		handle, err := tx.Prepare(ctx, client.Record{Key: []byte{byte(key)}})
		harness.Check(t, err)
		_, err = tx.Commit(ctx, handle)
		harness.Check(t, err)
		m, err := reader.Next(ctx)
		harness.Check(t, err)
		if m.Partition != protocol.Route(m.Key, 40) {
			t.Fatalf("key %d is in partition %d", key, m.Partition)
		}
	}
}

// The members of these tests never ask for a partition count, like the clients of earlier releases.
func TestGrowth_WaitsForClientsThatCannotFollow(t *testing.T) {
	t.Parallel()
	d := site.Start(t, longLeases)
	setup := dial(t, d)
	for _, name := range []string{"used", "unused"} {
		_, err := site.Dial(t, d.Addrs()).Declare(t.Context(), name, client.DeclareOptions{Partitions: 1})
		harness.Check(t, err)
	}
	topic, err := setup.Declare("used", 0)
	harness.Check(t, err)
	old := join(t, d, "g", topic.TopicID, "")
	setup.Close()
	grow := func(topic string, opts client.GrowOptions) error {
		_, err := site.Dial(t, d.Addrs()).GrowTopic(t.Context(), topic, 2, opts)
		return err
	}
	harness.Check(t, grow("unused", client.GrowOptions{}))
	for _, opts := range []client.GrowOptions{{}, {DryRun: true}} {
		if err := grow("used", opts); !errors.Is(err, client.ErrOutdatedClient) {
			t.Errorf("%+v: got %v, want ErrOutdatedClient", opts, err)
		}
	}
	publish(t, d, topic.TopicID, "undisturbed")
	old.mustAck(old.want(1, 1))

	harness.Check(t, grow("used", client.GrowOptions{Force: true}))
	if err := old.call(old.heartbeat(protocol.MemberActive)); !errors.Is(err, protocol.CodeUnknownMember) {
		t.Errorf("the subscription has not been ended: %v", err)
	}
}

func TestGrowth_KeepsEachKeyInOnePartitionForAnOrderedGroup(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	c := site.Dial(t, site.Start(t, longLeases).Addrs())
	_, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	harness.Check(t, err)
	k, err := c.NewConsumer(ctx, "t", "g", client.ConsumerOptions{GroupSettings: []byte(`{"ordered":true}`)})
	harness.Check(t, err)
	producer, err := c.NewProducer(ctx, "t", client.ProducerOptions{})
	harness.Check(t, err)
	_, err = producer.Send(ctx, client.Record{Key: []byte("k")})
	harness.Check(t, err)
	for _, opts := range []client.GrowOptions{{}, {DryRun: true}, {Force: true}} {
		if _, err := c.GrowTopic(ctx, "t", 4, opts); !errors.Is(err, client.ErrKeysInUse) {
			t.Errorf("%+v: got %v, want ErrKeysInUse", opts, err)
		}
	}

	go k.Run(ctx, func(context.Context, *client.Message) error { return nil })
	await.Until(t, "the idle topic grows", func() error {
		_, err := c.GrowTopic(ctx, "t", 4, client.GrowOptions{})
		return err
	})
	// The broker has announced the count on the producer's connection, so it precedes this response.
	_, err = producer.Send(ctx, client.Record{})
	harness.Check(t, err)
	if got := producer.Topic().Partitions; got != 4 {
		t.Errorf("the producer hashes keys over %d partitions", got)
	}
}

func TestGrowth_ADryRunWatchesForProducersToo(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	c := site.Dial(t, site.Start(t, longLeases).Addrs())
	_, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	harness.Check(t, err)
	_, err = c.DeclareGroup(ctx, "t", "g", client.GroupOptions{Ordered: true})
	harness.Check(t, err)
	began := time.Now()
	_, err = c.GrowTopic(ctx, "t", 2, client.GrowOptions{DryRun: true})
	if took := time.Since(began); err != nil || took < metadata.QuietPeriod/2 {
		t.Errorf("the dry run ended after %v with %v", took, err)
	}
}
