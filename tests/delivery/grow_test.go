package delivery

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestGrowth_OpenClientsFollow(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	options := harness.Options{Binary: mortard, DataDir: t.TempDir(), ClientAddr: harness.LastingAddr()}
	boot := func() *harness.Daemon {
		d, err := harness.Start(ctx, options)
		check(t, err)
		t.Cleanup(func() { d.EndScenario(t) })
		return d
	}
	d := boot()
	c := library(t, d, client.WithBackoff(10*time.Millisecond, 100*time.Millisecond))
	_, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	check(t, err)
	last := func(_ []byte, partitions uint16) uint16 { return partitions - 1 }
	producer, err := c.NewProducer(ctx, "t", client.ProducerOptions{Route: last})
	check(t, err)
	tx, err := c.NewTxProducer(ctx, "t", "checkout", client.TxProducerOptions{
		Check: func(context.Context, client.TxCheck) (client.TxDecision, error) { return client.TxCommit, nil },
	})
	check(t, err)
	reader, err := c.NewReader(ctx, "t", client.ReaderOptions{From: client.Latest()})
	check(t, err)

	var seen sync.Map // by group and value
	groups := map[string]client.ConsumerOptions{
		"plain": {}, "pull": {Pull: true}, "ordered": {GroupSettings: []byte(`{"ordered":true}`)},
		"broadcast": {Broadcast: true}, "shared": {GroupSettings: []byte(`{"shared":true}`)},
	}
	for group, opts := range groups {
		opts.Start = protocol.StartLatest
		k, err := c.NewConsumer(ctx, "t", group, opts)
		check(t, err)
		go k.Run(ctx, func(_ context.Context, m *client.Message) error {
			seen.Store(group+string(m.Value), true)
			return nil
		})
	}
	await := func(what string, done func() bool) {
		t.Helper()
		for ; !done(); time.Sleep(10 * time.Millisecond) {
			if ctx.Err() != nil {
				t.Fatalf("waiting for %s: %v", what, ctx.Err())
			}
		}
	}

	// The clients learn of the first change by asking, and of the second when they reconnect.
	for _, count := range []uint16{3, 40} {
		_, err := c.GrowTopic(ctx, "t", count, client.GrowOptions{})
		check(t, err)
		if count == 40 {
			d.Kill()
			d = boot()
		}
		await("the producers", func() bool {
			return producer.Topic().Partitions == count && tx.Topic().Partitions == count
		})
		value := strconv.Itoa(int(count))
		stored, err := producer.Send(ctx, client.Record{Value: []byte(value)})
		if check(t, err); stored.Partition != count-1 || stored.Sequence != 1 {
			t.Fatalf("with %d partitions the message is stored at %+v", count, stored)
		}
		m, err := reader.Next(ctx)
		if check(t, err); string(m.Value) != value {
			t.Fatalf("the reader got %q, want %q", m.Value, value)
		}
		for group := range groups {
			await("group "+group, func() bool { _, ok := seen.Load(group + value); return ok })
		}
	}
	for key := range 20 {
		handle, err := tx.Prepare(ctx, client.Record{Key: []byte{byte(key)}})
		check(t, err)
		_, err = tx.Commit(ctx, handle)
		check(t, err)
		m, err := reader.Next(ctx)
		if check(t, err); m.Partition != protocol.Route(m.Key, 40) {
			t.Fatalf("key %d is in partition %d", key, m.Partition)
		}
	}
}

// The members of these tests never ask for a partition count, like the clients of earlier releases.
func TestGrowth_WaitsForClientsThatCannotFollow(t *testing.T) {
	t.Parallel()
	d := start(t, t.TempDir())
	setup := dial(t, d)
	for _, name := range []string{"used", "unused"} {
		_, err := library(t, d).Declare(t.Context(), name, client.DeclareOptions{Partitions: 1})
		check(t, err)
	}
	topic, err := setup.Declare("used", 0)
	check(t, err)
	old := join(t, d, "g", topic.TopicID, "")
	setup.Close()
	grow := func(topic string, opts client.GrowOptions) error {
		_, err := library(t, d).GrowTopic(t.Context(), topic, 2, opts)
		return err
	}
	check(t, grow("unused", client.GrowOptions{}))
	for _, opts := range []client.GrowOptions{{}, {DryRun: true}} {
		if err := grow("used", opts); !errors.Is(err, client.ErrOutdatedClient) {
			t.Errorf("%+v: got %v, want ErrOutdatedClient", opts, err)
		}
	}
	publish(t, d, topic.TopicID, "undisturbed")
	old.mustAck(old.want(1, 1))

	check(t, grow("used", client.GrowOptions{Force: true}))
	if err := old.call(old.heartbeat(protocol.MemberActive)); !errors.Is(err, protocol.CodeUnknownMember) {
		t.Errorf("the subscription has not been ended: %v", err)
	}
}
