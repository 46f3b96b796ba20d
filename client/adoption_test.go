package client

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestAdoption_ANewSpreadTopicOfTheSameNameIsNotFollowed(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
	groups.setRoute(nil)
	p, err := dialFake(t, groups[0].fakeBroker).NewProducer(ctx, "orders", ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	sendTo(t, p, nil, "plain")
	groups.setRoute(&Route{
		Topic: "orders", ID: 8, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2,
		Shares: []Share{groups[1].share, groups[0].share},
	})
	groups[0].dropConnections()
	if _, err := p.Send(ctx, Record{Value: []byte("late")}); !errors.Is(err, ErrUnknownTopic) {
		t.Errorf("got %v, want ErrUnknownTopic", err)
	}
}
