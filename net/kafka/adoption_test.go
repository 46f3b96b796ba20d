package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// adoptionOf returns the route that adopts a topic of two partitions.
func (g *twoGroups) adoptionOf(topic string) *protocol.TopicRoute {
	return &protocol.TopicRoute{
		Topic: topic, ID: 9, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2, Shares: g.route.Shares[:1],
	}
}

func (g *twoGroups) checkAdoption(topic string) (*kafkahome.TopicUsers, error) {
	q := kafkahome.StatusRequest{Adoption: g.adoptionOf(topic).Append(nil)}
	status, err := kafkahome.Call[kafkahome.Status](g.home.ctx(), directConn{g, 0}, protocol.KafkaLinkStatus, q)
	return status.Adoption, err
}

// adoptAndExtend gives a plain topic the partitions 2 to 4, in the controller's steps.
func (g *twoGroups) adoptAndExtend(topic string) {
	r, settings := g.adoptionOf(topic), must(g.home.client().TopicSettings(g.home.ctx(), topic))
	linkCall[[]byte](g, 0, protocol.KafkaLinkAdopt, r.Append(nil))
	r.Epoch, r.Shares = 2, g.route.Shares
	g.secondary.setRouteWithSettings(*r, settings)
	g.extendGroups(topic)
	g.home.setRoute(*r)
}

func (g *twoGroups) extendGroups(topic string) {
	e := kafkahome.Extension{Topic: topic, Route: g.adoptionOf(topic).ID, Partitions: 5}
	linkCall[kafkahome.Rewound](g, 0, protocol.KafkaLinkRewind, kafkahome.Rewind{Extension: &e})
}

func TestAdoption_TheCheckNamesEarlierTransactionsAndChangesNothing(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home := g.home.dial()
	home.create("clicks", 2)
	home.create("idempotent", 2)
	home.create("compacted", 2, cleanupPolicyConfig, "compact")
	home.store("idempotent", encode("none", values("a"), from(5, 0, 0)))
	home.expect(commitRequest("billing", "clicks"))
	home.transactor("elsewhere", time.Minute)
	p := home.transactor("pay", time.Minute)
	batch := p.batch("a")
	batch.Topics[0].Topic = "clicks"
	p.expect(p.add("clicks"))
	p.expect(batch)
	for topic, reason := range map[string]string{"clicks": "is writing", "compacted": "compact", "none": "no such"} {
		if _, err := g.checkAdoption(topic); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%s: got %v, want a mention of %q", topic, err, reason)
		}
	}
	p.expect(p.end(true))
	g.restart(0, g.home)
	for topic, want := range map[string]string{"clicks": `"pay"|"billing"`, "idempotent": "|"} {
		var users *kafkahome.TopicUsers
		await.Until(t, "the coordinators have loaded", func() (err error) {
			users, err = g.checkAdoption(topic)
			return err
		})
		if got := fmt.Sprint(users.TransactionalIDs, "|", users.Groups); got != want {
			t.Errorf("%s has the users %s, want %s", topic, got, want)
		}
		if g.home.View().Registry.Route(topic) != nil {
			t.Errorf("the check has adopted %s", topic)
		}
	}
}

func TestAdoption_GroupsOfTheTopicStartAtZeroInNewPartitions(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home := g.home.dial()
	home.create("clicks", 2)
	home.expect(commitRequest("stopped", "clicks"))
	home.expect(commitRequest("unrelated", "orders"))
	home.expectAssigned(newConsumer("a", "clicks"), 2)
	home.expect(joinRequest("classic", &kmsg.ConsumerMemberMetadata{Topics: []string{"clicks"}}))
	g.adoptAndExtend("clicks")

	commit := commitRequest("stopped", "clicks")
	commit.Topics[0].Partitions[0].Partition, commit.Topics[0].Partitions[0].Offset = 3, 7
	home.expect(commit)
	home.expect(commitRequest("later", "clicks"))
	g.extendGroups("clicks") // a delayed repetition
	g.restart(0, g.home)
	home = g.home.dial()
	for group, want := range map[string]string{
		"stopped": "[0 -1 0 7 0]", "billing": "[-1 -1 0 0 0]", "classic": "[-1 -1 0 0 0]",
		"unrelated": "[-1 -1 -1 -1 -1]", "later": "[0 -1 -1 -1 -1]",
	} {
		req := offsetFetchRequest(false)
		req.Group, req.Topics[0].Topic, req.Topics[0].Partitions = group, "clicks", []int32{0, 1, 2, 3, 4}
		var got []int64
		for _, p := range ask[*kmsg.OffsetFetchResponse](home, req).Topics[0].Partitions {
			got = append(got, p.Offset)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("group %s has the offsets %v, want %s", group, got, want)
		}
	}
}

func TestAdoption_NativeProducersAndReadersContinue(t *testing.T) {
	for name, opts := range map[string]client.ProducerOptions{"deduplicated": {}, "plain": {Plain: true}} {
		t.Run(name, func(t *testing.T) {
			g := startTwoGroups(t, Options{}, Options{})
			g.home.dial().create("clicks", 2)
			native, ctx := g.home.client(), g.home.ctx()
			p := must(native.NewProducer(ctx, "clicks", opts))
			reader := must(native.NewReader(ctx, "clicks", client.ReaderOptions{From: client.Earliest()}))
			total := make(chan int, 1)
			go func() { total <- publishUntilSpread(ctx, t, p) }()
			first := must(reader.Next(ctx))
			g.adoptAndExtend("clicks")
			sent := <-total
			if err := errors.Join(p.Refresh(ctx), p.Close(ctx)); err != nil {
				t.Fatal(err)
			}

			seen, lastOfKey := map[int]bool{}, -1
			for m := first; ; m = must(reader.Next(ctx)) {
				n, keyed := must(strconv.Atoi(string(m.Value))), len(m.Key) > 0
				if seen[n] || (keyed && (n < lastOfKey || m.Partition != client.KeyHashMurmur2.Partition(m.Key, 2))) {
					t.Fatalf("message %d in partition %d is repeated or out of place", n, m.Partition)
				}
				if keyed {
					lastOfKey = n
				}
				if seen[n] = true; len(seen) == sent {
					break
				}
			}
			_ = reader.Close()
			if _, err := reader.Next(ctx); !errors.Is(err, client.ErrClosed) || reader.Topic().Partitions != 5 {
				t.Errorf("the reader of %+v ends with %v", reader.Topic(), err)
			}
		})
	}
}

// publishUntilSpread sends bursts of numbers, the even ones with a key, until one is stored in the secondary.
func publishUntilSpread(ctx context.Context, t *testing.T, p *client.Producer) (sent int) {
	for {
		var last *client.Future
		for range 10 {
			p.SendAsync(ctx, client.Record{Key: []byte("key"), Value: fmt.Append(nil, sent)})
			last = p.SendAsync(ctx, client.Record{Value: fmt.Append(nil, sent+1)})
			sent += 2
		}
		r, err := last.Wait(ctx)
		if err != nil {
			t.Error(err)
		}
		if err != nil || r.Partition >= 2 {
			return sent
		}
		time.Sleep(time.Millisecond) // bounds the traffic
	}
}

func TestAdoption_AClosingProducerAndABoundedReaderFinish(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	g.home.dial().create("clicks", 2)
	native, ctx := g.home.client(), g.home.ctx()
	p := must(native.NewProducer(ctx, "clicks", client.ProducerOptions{}))
	const count = 4 // each fills a response, so the reader cannot fetch them all ahead
	for range count {
		must(p.Send(ctx, client.Record{Key: []byte("key"), Value: make([]byte, 700<<10)}))
	}
	reader := must(native.NewReader(ctx, "clicks", client.ReaderOptions{From: client.Earliest(), StopAtEnd: true}))
	g.adoptAndExtend("clicks")
	p.SendAsync(ctx, client.Record{Value: []byte("last")})
	if err := p.Close(ctx); err != nil {
		t.Error(err)
	}
	for i := range uint64(count) {
		if m := must(reader.Next(ctx)); m.Sequence != i+1 {
			t.Errorf("got sequence %d, want %d", m.Sequence, i+1)
		}
	}
	if _, err := reader.Next(ctx); !errors.Is(err, io.EOF) {
		t.Errorf("the reader ends with %v", err)
	}
}

func TestAdoption_NativeTransactionsContinue(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	g.home.dial().create("clicks", 2)
	native, ctx := g.home.client(), g.home.ctx()
	toLast := client.TxProducerOptions{Route: func(_ []byte, partitions uint16) uint16 { return partitions - 1 }}
	p := must(native.NewTxProducer(ctx, "clicks", "shop", toLast))
	idle := must(native.NewTxProducer(ctx, "clicks", "shop", toLast))
	before := must(p.Prepare(ctx, client.Record{Value: []byte("before")}))
	g.adoptAndExtend("clicks")
	if sequence, err := p.Commit(ctx, before); err != nil || sequence != 1 {
		t.Fatalf("a commit across the adoption: %d, %v", sequence, err)
	}
	after := must(p.Prepare(ctx, client.Record{Value: []byte("after")}))
	if err := idle.Refresh(ctx); err != nil {
		t.Error(err)
	}
	if sequence, err := idle.Commit(ctx, after); err != nil || sequence != 1 || after.Partition != 4 {
		t.Errorf("another producer commits %v: %d, %v", after, sequence, err)
	}
	if err := errors.Join(p.Err(), p.Close(), idle.Close()); err != nil {
		t.Error(err)
	}
}
