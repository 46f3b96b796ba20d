package client

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestHandshake_OnlyAGivenAddressMayChangeTheClusterID(t *testing.T) {
	t.Parallel()
	given, hinted, ctx := newFakeBroker(t), newFakeBroker(t), testContext(t)
	given.inspect(func() { given.ClusterID[0] = 1 })
	hinted.inspect(func() { hinted.ClusterID[0] = 2 })
	c := dialFake(t, given)
	if _, err := c.link.Open(ctx, hinted.addr(), time.Minute); err == nil || !strings.Contains(err.Error(), "another cluster") || link.IsFatal(err) {
		t.Fatalf("hinted address of another cluster: %v", err)
	}
	given.inspect(func() { given.ClusterID[0] = 2 })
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
	b, ctx := newFakeBroker(t), testContext(t)
	b.inspect(func() { b.incarnation = 5 })
	p := newGatedProducer(t, b, ProducerOptions{})
	k := newTestConsumer(t, p.sessions[0].client, ConsumerOptions{})
	p.together(t, numberedRecords(2)...)
	b.inspect(func() {
		if got := b.batches[0].Incarnation; got != 5 {
			t.Errorf("the batch names incarnation %d", got)
		}
		b.incarnation = 6
	})
	b.dropConnections()
	if _, err := p.Send(ctx, Record{}); !errors.Is(err, ErrUnknownTopic) {
		t.Errorf("producer: %v", err)
	}
	eventually(t, b, "the consumer has ended", func() bool { return errors.Is(k.Err(), ErrUnknownTopic) })
	requireStored(t, b, p.log, 0, numbers(2))
}

func respondToConnect(b *fakeBroker, reply []byte) {
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return reply, op == protocol.OpConnect, false
	})
}

func offering(features protocol.Features) []byte {
	return (&protocol.ConnectResult{Features: features, FeatureLevel: 6}).AppendOK(nil)
}

func TestDial_RefusesAnOlderBroker(t *testing.T) {
	t.Parallel()
	for name, reply := range map[string][]byte{
		"0.1.0":            protocol.AppendErr(nil, protocol.CodeUnsupportedVersion, protocol.OpConnect, ""),
		"version 1 result": protocol.AppendOKEmpty(nil, protocol.OpConnect),
		"0.6.0":            offering(fakeConnectResult.Features &^ protocol.FeatureJobLists),
		"a node of 0.8.0":  offering(fakeConnectResult.Features | protocol.FeatureFollowerReads | protocol.FeatureTransfer),
	} {
		b := newFakeBroker(t)
		respondToConnect(b, reply)
		_, err := Dial(testContext(t), b.addr())
		if !errors.Is(err, ErrBrokerTooOld) || !strings.Contains(err.Error(), b.addr()) ||
			!strings.Contains(err.Error(), "older than 0.9.0: upgrade the brokers first") {
			t.Errorf("%s: got %v", name, err)
		}
		b.inspect(func() {
			if b.accepts != 1 || len(b.seen) != 1 {
				t.Errorf("%s: %d connections and the requests %v, want one CONNECT", name, b.accepts, b.seen)
			}
		})
	}
}

func TestDial_PassesOnAnExplainedRefusalOfTheVersion(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	respondToConnect(b, protocol.AppendErr(nil, protocol.CodeUnsupportedVersion, protocol.OpConnect, "this broker wants TLS"))
	if _, err := Dial(testContext(t), b.addr()); errors.Is(err, ErrBrokerTooOld) || !strings.Contains(err.Error(), "wants TLS") {
		t.Errorf("got %v", err)
	}
}

func TestDial_SkipsAnOlderNode(t *testing.T) {
	t.Parallel()
	older, current := newFakeBroker(t), newFakeBroker(t)
	respondToConnect(older, offering(protocol.FeatureDeliver))
	c, err := Dial(testContext(t), older.addr()+","+current.addr())
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

func TestSessions_EndWhenTheBrokerIsReplacedByAnOlderOne(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("orders", 1)
	k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{})
	respondToConnect(b, offering(protocol.FeatureDeliver))
	b.dropConnections()
	if err := k.Run(testContext(t), nil); !errors.Is(err, ErrBrokerTooOld) {
		t.Errorf("got %v", err)
	}
}
