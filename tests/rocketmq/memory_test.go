package rocketmq

import (
	"bytes"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/await"
	"github.com/mortarmq/mortarmq/tests/internal/site"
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

func TestMemory_HeldMessagesKeepNoBodies(t *testing.T) { holdLargeMessages(t, 40, 1, 320<<20) }

// The limit is one user's deliveries and responses and the leader's output, doubled for garbage.
func TestSoakMemory_ConsumersThatAskAtOnceAreAllServed(t *testing.T) {
	holdLargeMessages(t, 161, 161, 2*(64+128+512)<<20)
}

// holdLargeMessages has each consumer receive 15 MiB and acknowledge nothing.
func holdLargeMessages(t *testing.T, consumers, atOnce int, limit int64) {
	b := start(t, nil)
	fill(t, native(t, b.Addrs(), "", "jobs"), 5, 3<<20)
	defer watchMemory(t, b, limit)()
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
			if messages.Add(int64(n)); refusal != "" {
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

func TestSoakMemory_EverySessionHoldsItsMost(t *testing.T) {
	tenants := map[string]grants{}
	for i := range 8 { // together they get all but 1/256 of each limit
		tenants[fmt.Sprint("user", i)] = users["root"]
	}
	t.Setenv("GOMEMLIMIT", "2200MiB") // as in the Kubernetes manifest
	b := startAnother(t, site.Config{"auth_file": writeAuthFile(t, filepath.Join(t.TempDir(), "auth.json"), tenants)})
	admin, all := native(t, b.Addrs(), "user0", "jobs"), crowd{t: t}
	defer watchMemory(t, b, 3<<30-256<<20)()
	report := func(stage string) {
		usage, err := b.Broker().Usage()
		check(t, err)
		t.Logf("%s: the peak is %d MiB, with %d receipts", stage, usage.PeakRSS>>20, b.metric("receipts"))
	}
	fill(t, admin, 1, 10)
	group := func() string { return fmt.Sprint("g", len(all.receives)) }
	for user := range tenants {
		for more := true; more; {
			p := dial(t, b.addr, user, grpc.WithStaticStreamWindowSize(1<<20)).on("jobs", group()).pushing()
			headers, _ := metadata.FromOutgoingContext(p.ctx)
			p.ctx = metadata.NewOutgoingContext(t.Context(), headers)
			more = all.add(rocketMQReceives(p))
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
		refusals += all.rush(1024)
		report("large messages")
	}
	if refusals == 0 {
		t.Error("nothing was refused")
	}
}
