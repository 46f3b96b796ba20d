package spreadread

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The plain topic is in g2, which holds no share, so only g0 can tell who reads the spread topic while g1 is down.
func TestDeadLetters_OfAPlainTopicNeedNoUnrelatedReplicaGroup(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 3}, 1, 1)
	c := r.dial(2)
	_, err := c.Declare(r.ctx, "plain", client.DeclareOptions{Partitions: 1})
	r.ok(err)
	p, err := c.NewProducer(r.ctx, "plain", client.ProducerOptions{})
	r.ok(err)
	_, err = p.SendAsync(r.ctx, client.Record{Key: []byte("k")}).Wait(r.ctx)
	r.ok(err)
	_, err = c.DeclareGroup(r.ctx, topic, "both", client.GroupOptions{})
	r.ok(err)
	for _, group := range []string{"local", "both"} {
		k, err := c.NewConsumer(r.ctx, "plain", group, client.ConsumerOptions{})
		r.ok(err)
		go k.Run(r.ctx, func(context.Context, *client.Message) error { return client.ErrReject })
		r.await("the message is a dead letter", func() bool {
			found, _ := c.Find(r.ctx, "$dlq."+group, client.FindOptions{Key: []byte("k")})
			return len(found.Messages) == 1
		})
		r.ok(k.Close(r.ctx))
	}
	r.groups[1].Kill()

	// A short deadline keeps the test short. On a busy machine it may also cut off a group that is up.
	succeeds := func(what string, call func(context.Context) error) {
		t.Helper()
		for limit := 600 * time.Millisecond; ; limit *= 2 {
			ctx, cancel := context.WithTimeout(r.ctx, limit)
			err := call(ctx)
			cancel()
			if err == nil {
				return
			}
			if limit > 30*time.Second {
				t.Fatalf("%s: %v", what, err)
			}
		}
	}
	var reader *client.Reader
	succeeds("reader", func(ctx context.Context) (err error) {
		reader, err = c.NewReader(ctx, "$dlq.local", client.ReaderOptions{StopAtEnd: true})
		return err
	})
	defer reader.Close()
	_, err = reader.Next(r.ctx)
	r.ok(err)
	if _, err := reader.Next(r.ctx); !errors.Is(err, io.EOF) {
		t.Errorf("after the only dead letter: %v", err)
	}
	succeeds("find", func(ctx context.Context) error {
		found, err := c.Find(ctx, "$dlq.local", client.FindOptions{Key: []byte("k")})
		if err == nil && len(found.Messages) != 1 {
			t.Errorf("found %d dead letters, want 1", len(found.Messages))
		}
		return err
	})
	succeeds("a new group at the latest messages", func(ctx context.Context) error {
		k, err := c.NewConsumer(ctx, "$dlq.local", "audit", client.ConsumerOptions{Start: protocol.StartLatest})
		if err == nil {
			_ = k.Close(r.ctx)
		}
		return err
	})

	for letters, opts := range map[string]client.ReaderOptions{"$dlq.both": {}, "$dlq.local": {Partitions: []uint16{1}}} {
		ctx, cancel := context.WithTimeout(r.ctx, 600*time.Millisecond)
		if _, err := c.NewReader(ctx, letters, opts); err == nil {
			t.Errorf("a reader of %s with %+v opened although g1 is down", letters, opts)
		}
		cancel()
	}
}
