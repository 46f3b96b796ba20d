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
	c := r.Dial(2)
	_, err := c.Declare(r.Ctx, "plain", client.DeclareOptions{Partitions: 1})
	r.OK(err)
	p, err := c.NewProducer(r.Ctx, "plain", client.ProducerOptions{})
	r.OK(err)
	_, err = p.SendAsync(r.Ctx, client.Record{Key: []byte("k")}).Wait(r.Ctx)
	r.OK(err)
	_, err = c.DeclareGroup(r.Ctx, topic, "both", client.GroupOptions{})
	r.OK(err)
	for _, group := range []string{"local", "both"} {
		k, err := c.NewConsumer(r.Ctx, "plain", group, client.ConsumerOptions{})
		r.OK(err)
		go k.Run(r.Ctx, func(context.Context, *client.Message) error { return client.ErrReject })
		r.Await("the message is a dead letter", func() bool {
			found, _ := c.Find(r.Ctx, "$dlq."+group, client.FindOptions{Key: []byte("k")})
			return len(found.Messages) == 1
		})
		r.OK(k.Close(r.Ctx))
	}
	r.Groups[1].Kill()

	// A short deadline keeps the test short. On a busy machine it may also cut off a group that is up.
	succeeds := func(what string, call func(context.Context) error) {
		t.Helper()
		for limit := 600 * time.Millisecond; ; limit *= 2 {
			ctx, cancel := context.WithTimeout(r.Ctx, limit)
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
	_, err = reader.Next(r.Ctx)
	r.OK(err)
	if _, err := reader.Next(r.Ctx); !errors.Is(err, io.EOF) {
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
			_ = k.Close(r.Ctx)
		}
		return err
	})

	for letters, opts := range map[string]client.ReaderOptions{"$dlq.both": {}, "$dlq.local": {Partitions: []uint16{1}}} {
		ctx, cancel := context.WithTimeout(r.Ctx, 600*time.Millisecond)
		if _, err := c.NewReader(ctx, letters, opts); err == nil {
			t.Errorf("a reader of %s with %+v opened although g1 is down", letters, opts)
		}
		cancel()
	}
}
