package rocketmq

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// fill publishes count messages of size bytes to partition 0 of "jobs".
func fill(t *testing.T, c *client.Client, count, size int) {
	t.Helper()
	opts := client.ProducerOptions{Route: func([]byte, uint16) uint16 { return 0 }}
	p, err := c.NewProducer(t.Context(), "jobs", opts)
	check(t, err)
	for range count {
		p.SendAsync(t.Context(), client.Record{Value: bytes.Repeat([]byte("x"), size)})
	}
	check(t, p.Close(t.Context()))
}

func TestMemory_HeldMessagesKeepNoBodies(t *testing.T) { holdLargeMessages(t, 40, 1, 96, 160) }

// The heap has one user's deliveries and responses, and the leader's output.
func TestSoakMemory_ConsumersThatAskAtOnceAreAllServed(t *testing.T) {
	testsize.Soak(t)
	holdLargeMessages(t, 161, 161, 384, 64+128+512)
}

// holdLargeMessages has each consumer receive 15 MiB and acknowledge nothing. It sets both limits that the manual
// names: without them, the peak depends on when the collector runs and on how much the shard caches.
func holdLargeMessages(t *testing.T, consumers, atOnce int, shardMiB, heapMiB int64) {
	t.Parallel()
	b := startWith(t, site.Options{
		Config: site.Config{"shards": 1, "memory_bytes": shardMiB << 20},
		Env:    []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", heapMiB)},
	})
	fill(t, native(t, b.Addrs(), "", "jobs"), 5, 3<<20)
	defer watchMemory(t, b, (shardMiB+heapMiB+64)<<20)()
	var calls sync.WaitGroup
	for i := range consumers {
		receive := rocketMQReceives(dial(t, b.addr, "").on("jobs", fmt.Sprint("push", i)).pushing())
		calls.Go(func() {
			for held := 0; held < 5 && !t.Failed(); {
				n, refusal := receive(32)
				if held += n; refusal != "" {
					time.Sleep(20 * time.Millisecond) // like Apache's clients
				}
			}
		})
		if (i+1)%atOnce == 0 {
			calls.Wait()
		}
	}
	// A page takes fewer messages than arrive for it. The rest return to the group, and keep their order.
	var held [4]int
	for range 5 {
		for i := range held {
			if held[i] == 5 {
				continue
			}
			path := fmt.Sprintf("jobs/groups/http%d/receive?max=100&wait_ms=30000&lease_ms=3600000", i)
			for _, m := range post(t, b.Broker().AdminAddr, "", path, "").Messages {
				if held[i]++; m.Sequence != held[i] {
					t.Fatalf("got message %d, want %d", m.Sequence, held[i])
				}
			}
		}
		await.Equal(t, "no body is left", 0, func() float64 {
			m := b.Metrics(0)
			return m.Sum("mortarmq_gateway_delivery_bytes") + m.Sum("mortarmq_gateway_response_bytes")
		})
	}
	if got := b.Metrics(0).Sum("mortarmq_gateway_receipt_bytes"); got != float64((consumers+4)*5*1024) {
		t.Errorf("the receipts are charged %v bytes", got)
	}
}

// crowd is consumers that acknowledge nothing.
type crowd struct {
	t        *testing.T
	receives []func(most int) (messages int, refusal string)
}

// add opens a session, and reports whether the node allowed it.
func (c *crowd) add(receive func(most int) (int, string)) bool {
	for {
		switch n, refusal := receive(1); {
		case refusal != "":
			c.t.Logf("after %d sessions: %s", len(c.receives), refusal)
			return false
		case n > 0:
			c.receives = append(c.receives, receive)
			return true
		}
	}
}

// rush has all consumers receive at once.
func (c *crowd) rush(most int) (refusals int64) {
	var calls sync.WaitGroup
	var messages, refused atomic.Int64
	for _, receive := range c.receives {
		calls.Go(func() {
			n, refusal := receive(most)
			messages.Add(int64(n))
			if refusal != "" {
				refused.Add(1)
			}
		})
	}
	calls.Wait()
	c.t.Logf("%d messages, %d refusals", messages.Load(), refused.Load())
	return refused.Load()
}

func rocketMQReceives(p *peer) func(int) (int, string) {
	return func(most int) (int, string) {
		request := p.receiveRequest(most)
		request.LongPollingTimeout = durationpb.New(5 * time.Second)
		status, messages, err := p.tryPoll(request)
		switch status.GetCode() {
		case pb.Code_OK, pb.Code_MESSAGE_NOT_FOUND:
			return len(messages), ""
		case pb.Code_TOO_MANY_REQUESTS:
		default:
			p.t.Errorf("got %v, %v", status, err)
		}
		return 0, fmt.Sprint(status, err)
	}
}

func httpReceives(b *broker, user, group string) func(int) (int, string) {
	return func(most int) (int, string) {
		path := fmt.Sprintf("jobs/groups/%s/receive?max=%d&wait_ms=5000&lease_ms=3600000", group, min(most, 100))
		r := post(b.t, b.Broker().AdminAddr, user, path, "")
		if r.status != http.StatusOK && !strings.Contains(r.Detail, "retry later") {
			b.t.Errorf("got %+v", r)
		}
		return len(r.Messages), r.Detail
	}
}

// shareReceives opens a Kafka share session.
func shareReceives(b *broker, user, group string) func(int) (int, string) {
	t := b.t
	k, err := kgo.NewClient(kgo.SeedBrokers(b.Broker().KafkaAddr), kgo.ConnIdleTimeout(15*time.Minute),
		kgo.RequestTimeoutOverhead(await.Limit), kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism()))
	check(t, err)
	t.Cleanup(k.Close)
	node := k.SeedBrokers()[0]
	join := kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: group, SubscribedTopicNames: []string{"jobs"}}
	joined, err := join.RequestWith(t.Context(), node)
	if err != nil || joined.ErrorCode != 0 {
		t.Fatalf("got %+v, %v", joined, err)
	}
	fetch := kmsg.ShareFetchRequest{GroupID: &group, MemberID: &group, MaxBytes: 16 << 20}
	fetch.Topics = []kmsg.ShareFetchRequestTopic{{
		TopicID:    joined.Assignment.TopicPartitions[0].TopicID,
		Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: 0}, {Partition: 1}},
	}}
	receive := func(most int) (n int, _ string) {
		fetch.MaxRecords = int32(most)
		r, err := fetch.RequestWith(t.Context(), node)
		fetch.ShareSessionEpoch++
		if err != nil || r.ErrorCode != 0 {
			t.Errorf("got %+v, %v", r, err)
			return 0, ""
		}
		for _, acquired := range r.Topics[0].Partitions[0].AcquiredRecords {
			n += int(acquired.LastOffset-acquired.FirstOffset) + 1
		}
		return n, ""
	}
	receive(1)
	fetch.MaxWaitMillis = 5000
	repeat(t, func() {
		beat := kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: group, MemberEpoch: joined.MemberEpoch}
		_, _ = beat.RequestWith(t.Context(), node) // a fetch reports a lost session
	})
	return receive
}

// repeat calls f often enough to keep a session open, until the test ends.
func repeat(t *testing.T, f func()) {
	go func() {
		for {
			select {
			case <-t.Context().Done():
				return
			case <-time.After(5 * time.Second):
				f()
			}
		}
	}()
}

// keepSession opens a producer's session and keeps it open.
func keepSession(t *testing.T, p *peer) {
	p.send("x")
	repeat(t, func() { _, _ = p.SendMessage(p.ctx, &pb.SendMessageRequest{Messages: []*pb.Message{p.message("x")}}) })
}

// sendAtOnce has each producer send 48 MiB.
func sendAtOnce(t *testing.T, producers []*peer) {
	request := &pb.SendMessageRequest{Messages: []*pb.Message{producers[0].message(strings.Repeat("x", 4<<20))}}
	var calls sync.WaitGroup
	var stored atomic.Int64
	for _, p := range slices.Repeat(producers, 12) {
		calls.Go(func() {
			switch r, err := p.SendMessage(p.ctx, request); r.GetStatus().GetCode() {
			case pb.Code_OK:
				stored.Add(1)
			case pb.Code_TOO_MANY_REQUESTS, pb.Code_HA_NOT_AVAILABLE:
			default:
				t.Errorf("a send got %v, %v", r, err)
			}
		})
	}
	calls.Wait()
	t.Logf("%d sends were stored", stored.Load())
}

// lasting returns a copy whose calls have no deadline.
func (p *peer) lasting() *peer {
	q := *p
	headers, _ := metadata.FromOutgoingContext(p.ctx)
	q.ctx = metadata.NewOutgoingContext(p.t.Context(), headers)
	return &q
}

func TestSoakMemory_EverySessionHoldsItsMost(t *testing.T) {
	testsize.Soak(t)
	tenants := map[string]grants{}
	for i := range 8 { // together they get all but 1/256 of each limit
		tenants[fmt.Sprint("user", i)] = users["root"]
	}
	b := startWith(t, site.Options{
		Kafka: true,
		Config: site.Config{
			"memory_limit_bytes": "2880MiB", // as in the Kubernetes manifest's 3 GiB
			"auth_file":          writeAuthFile(t, filepath.Join(t.TempDir(), "auth.json"), tenants),
			"shards":             1, "delivery_lease_ms": 3_600_000,
		},
	})
	admin, all := native(t, b.Addrs(), "user0", "jobs"), crowd{t: t}
	defer watchMemory(t, b, 3<<30-256<<20)()
	report := func(stage string) {
		usage, err := b.Broker().Usage()
		check(t, err)
		m := b.Metrics(0)
		t.Logf("%s: the peak is %d MiB; sessions are charged %.0f MiB and receipts %.0f MiB", stage, usage.PeakRSS>>20,
			m.Sum("mortarmq_gateway_session_bytes")/(1<<20), m.Sum("mortarmq_gateway_receipt_bytes")/(1<<20))
	}
	fill(t, admin, 1, 10)
	group := func() string { return fmt.Sprint("g", len(all.receives)) }
	native(t, b.Addrs(), "user0", "bulk")
	var producers []*peer
	for user := range tenants {
		producers = append(producers, dial(t, b.addr, user).on("bulk", "").lasting())
		keepSession(t, producers[len(producers)-1])
		for range 50 {
			all.receives = append(all.receives, shareReceives(b, user, group()))
		}
	}
	for user := range tenants {
		for more := true; more; {
			p := dial(t, b.addr, user, grpc.WithStaticStreamWindowSize(1<<20)).on("jobs", group()).pushing()
			more = all.add(rocketMQReceives(p.lasting()))
		}
		for all.add(httpReceives(b, user, group())) {
		}
	}
	report("sessions")
	fill(t, admin, 120_000/len(all.receives), 10) // the node's other receipts are for large messages
	for range 4 {
		all.rush(1024)
	}
	report("small messages")
	fill(t, admin, 5, 3<<20)
	refusals := int64(0)
	for range 4 {
		var sends sync.WaitGroup
		sends.Go(func() { sendAtOnce(t, producers) })
		refusals += all.rush(1024)
		sends.Wait()
		report("large messages")
	}
	if refusals == 0 {
		t.Error("nothing was refused")
	}
}
