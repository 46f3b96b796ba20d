package delivery

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestAckBatch_IsCommittedWhenWaitReturns(t *testing.T) {
	t.Parallel()
	const total = 200
	ctx, f := site.Context(t), site.Start(t, site.Options{})
	f.AwaitFeatures()
	c := site.Dial(t, f.Addrs())
	_, err := c.Declare(ctx, "jobs", client.DeclareOptions{Partitions: 1})
	harness.Check(t, err)
	p, err := c.NewProducer(ctx, "jobs", client.ProducerOptions{})
	harness.Check(t, err)
	_, err = p.SendBatch(ctx, make([]client.Record, total))
	harness.Check(t, err)
	k, err := c.NewConsumer(ctx, "jobs", "g", client.ConsumerOptions{})
	harness.Check(t, err)
	messages := make([]*client.Message, total)
	for rest := messages; len(rest) > 0; {
		n, err := k.Receive(ctx, rest)
		harness.Check(t, err)
		rest = rest[n:]
	}

	var b client.AckBatch
	b.Ack(messages[1], messages[2], messages[1])
	if err := b.Wait(ctx); !errors.Is(err, client.ErrDeliveryEnded) {
		t.Errorf("acknowledging a message twice gave %v", err)
	}
	b.Nack(messages[0], client.NackOptions{Reason: client.NackReject})
	slices.Reverse(messages[total/2:])
	b.Ack(messages[3:]...)
	harness.Check(t, b.Wait(ctx))
	f.Kill()
	f.Start()
	// The rejected message is finished once its dead letter is written. Nobody acknowledges anything again.
	await.Equal(t, "the messages that the group has finished after a kill", total, func() int {
		moves, err := c.ResetGroup(ctx, "jobs", "g", client.Earliest(), client.ResetOptions{DryRun: true})
		harness.Check(t, err)
		return int(moves[0].From)
	})
}
