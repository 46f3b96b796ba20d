package client

import (
	"context"
	"errors"
	"testing"
)

// The broker's data is exchanged, by an older backup for example, while a client is away: another topic has the id of its own then.
func TestSessions_EndWhenTheirTopicIsAnotherOne(t *testing.T) {
	t.Parallel()
	exchange := map[string]func(b *fakeBroker, orders *fakeTopic){
		"another topic has its id": func(b *fakeBroker, orders *fakeTopic) {
			orders.name = "payments"
			b.topics = map[string]*fakeTopic{"payments": orders}
			b.addTopicLocked("orders", 1)
		},
		"another topic has its id, and it is gone": func(b *fakeBroker, orders *fakeTopic) {
			orders.name = "payments"
			b.topics = map[string]*fakeTopic{"payments": orders}
		},
		"it has fewer partitions": func(_ *fakeBroker, orders *fakeTopic) {
			orders.partitions = orders.partitions[:1]
		},
	}
	for name, change := range exchange {
		t.Run(name, func(t *testing.T) {
			b := newFakeBroker(t)
			orders := b.addTopic("orders", 2)
			p := newTestProducer(t, b, "orders", ProducerOptions{Route: func([]byte, uint16) uint16 { return 0 }})
			k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{})
			if _, err := p.Send(testContext(t), Record{Value: []byte("a")}); err != nil {
				t.Fatal(err)
			}
			b.inspect(func() { change(b, orders) })
			b.dropConnections()
			if _, err := p.Send(testContext(t), Record{Value: []byte("b")}); !errors.Is(err, ErrUnknownTopic) {
				t.Errorf("Send: %v", err)
			}
			if err := k.Run(testContext(t), func(context.Context, *Message) error { return nil }); !errors.Is(err, ErrUnknownTopic) {
				t.Errorf("Run: %v", err)
			}
			requireStored(t, b, orders, 0, []string{"a"})
		})
	}
}
