package client

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
)

func TestHandshake_OnlyAGivenAddressMayChangeTheClusterID(t *testing.T) {
	t.Parallel()
	given, hinted, ctx := newBatchBroker(t), newBatchBroker(t), testContext(t)
	given.inspect(func() { given.v2.ClusterID[0] = 1 })
	hinted.inspect(func() { hinted.v2.ClusterID[0] = 2 })
	c := dialFake(t, given)
	if _, err := c.link.Open(ctx, hinted.addr(), time.Minute); err == nil || !strings.Contains(err.Error(), "another cluster") || link.IsFatal(err) {
		t.Fatalf("hinted address of another cluster: %v", err)
	}
	given.inspect(func() { given.v2.ClusterID[0] = 2 })
	for _, b := range []*fakeBroker{given, hinted} {
		l, err := c.link.Open(ctx, b.addr(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
	}
}

func TestHandshake_AReusedTopicIDEndsTheSession(t *testing.T) {
	t.Parallel()
	b, ctx := newBatchBroker(t), testContext(t)
	b.inspect(func() { b.v2.incarnation = 5 })
	p := newGatedProducer(t, b, ProducerOptions{})
	k := newTestConsumer(t, p.sessions[0].client, ConsumerOptions{})
	p.together(t, numberedRecords(2)...)
	b.inspect(func() {
		if got := b.v2.batches[0].Incarnation; got != 5 {
			t.Errorf("the batch names incarnation %d", got)
		}
		b.v2.incarnation = 6
	})
	b.dropConnections()
	if _, err := p.Send(ctx, Record{}); !errors.Is(err, ErrUnknownTopic) {
		t.Errorf("producer: %v", err)
	}
	eventually(t, b, "the consumer has ended", func() bool { return errors.Is(k.Err(), ErrUnknownTopic) })
	requireStored(t, b, p.log, 0, numbers(2))
}
