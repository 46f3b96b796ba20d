package benchtarget

import (
	"cmp"
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// native is the Target that uses the Go client.
type native struct {
	inv    *invocation.Invocation
	client *client.Client
	topic  Topic
}

// DialNative connects with the settings that all commands share.
func DialNative(ctx context.Context, inv *invocation.Invocation, topic Topic) (Target, error) {
	c, err := inv.Dial(ctx)
	if err != nil {
		return nil, err
	}
	return &native{inv: inv, client: c, topic: topic}, nil
}

func (n *native) Name() string { return "MortarMQ" }

func (n *native) Conditions() []string { return nil }

func (n *native) CreateTopic(ctx context.Context) (bool, error) {
	t, err := n.client.Declare(ctx, n.topic.Name, client.DeclareOptions{Partitions: uint16(n.topic.Partitions)})
	return err == nil && t.Created, err
}

func (n *native) DeleteTopic(ctx context.Context) error {
	return n.client.DeleteTopic(ctx, n.topic.Name)
}

func (n *native) NewProducer(ctx context.Context, deliveryTimeout time.Duration) (Producer, error) {
	return n.client.NewProducer(ctx, n.topic.Name,
		client.ProducerOptions{BatchWindow: producerWindow, DeliveryTimeout: deliveryTimeout})
}

func (n *native) Consume(ctx context.Context, h Handler) error {
	consumer, err := n.client.NewConsumer(ctx, n.topic.Name, "bench",
		client.ConsumerOptions{CreditCount: consumerWindow, CreditBytes: consumerWindowBytes})
	if err != nil {
		return err
	}
	h.Joined()
	err = consumer.Run(ctx, func(_ context.Context, m *client.Message) error {
		h.Receive(int(m.Partition), m.Value)
		return nil
	})
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	return cmp.Or(err, consumer.Close(closing))
}

func (n *native) Explain(err error) error { return n.inv.BrokerError(err) }

func (n *native) Close() { _ = n.client.Close() } // nothing is in flight
