package broker

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

// blockable is a broker in this process whose loops a test can block until release.
type blockable struct {
	*broker
	output   fixture.Buffer
	armed    atomic.Bool // the next log record about a connection blocks its event loop
	blocked  atomic.Bool
	released chan struct{}
	release  func()
}

func (b *blockable) block() {
	b.blocked.Store(true)
	<-b.released
}

// blockingHandler blocks outside the text handler's lock, so that other goroutines can still log.
type blockingHandler struct {
	slog.Handler
	b *blockable
}

func (h blockingHandler) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "connection" && h.b.armed.CompareAndSwap(true, false) {
			h.b.block()
		}
	}
	return h.Handler.Handle(ctx, r)
}

func startBlockable(t *testing.T, args ...string) *blockable {
	t.Helper()
	inv, err := config.Parse(append([]string{
		"--data-dir", t.TempDir(), "--listen-admin", "127.0.0.1:0", "--journal-file-bytes", "4194304",
		"--listen-kafka", "off", "--listen-rocketmq", "off", "--event-loops", "1", "--shards", "1",
	}, args...), nil, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	b := &blockable{released: make(chan struct{})}
	b.release = sync.OnceFunc(func() { close(b.released) })
	text := slog.NewTextHandler(&b.output, &slog.HandlerOptions{Level: slog.LevelDebug})
	b.broker = &broker{config: &inv.Config, log: slog.New(blockingHandler{text, b}), source: newSource(&inv.Config)}
	b.source.diagnostics.logs = logqueue.New(io.Discard)
	t.Cleanup(func() {
		defer b.source.diagnostics.logs.Close("")
		b.release()
		if err := b.stop(); err != nil {
			t.Error(err)
		}
	})
	if err := b.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return b
}

// startBlockableCluster returns three nodes and their client addresses.
func startBlockableCluster(t *testing.T) (nodes []*blockable, addrs string) {
	t.Helper()
	var peers, clientAddrs, peerAddrs []string
	for id := range 3 {
		clientAddrs, peerAddrs = append(clientAddrs, unusedAddr(t)), append(peerAddrs, unusedAddr(t))
		peers = append(peers, fmt.Sprintf(`{"node_id":%d,"addr":%q,"client_addr":%q}`, id, peerAddrs[id], clientAddrs[id]))
	}
	file := fixture.File(t, "mortard.json", `{"peers":[`+strings.Join(peers, ",")+`]}`)
	for id := range 3 {
		nodes = append(nodes, startBlockable(t, "--config", file, "--node-id", fmt.Sprint(id),
			"--listen-client", clientAddrs[id], "--listen-peer", peerAddrs[id],
			"--lease-ms", "5000", "--quorum-timeout-ms", "30000")) // an election on a busy machine would hide a stall
	}
	return nodes, strings.Join(clientAddrs, ",")
}

func awaitReadyLeader(t *testing.T, nodes []*blockable) (leader *blockable) {
	t.Helper()
	await.True(t, "the cluster is ready and has a leader", func() bool {
		for _, b := range nodes {
			if ready, _ := b.source.Ready("cluster"); ready && b.node.Status().Serving {
				leader = b
			}
		}
		return leader != nil
	})
	return leader
}

// loopbackHosts numbers the addresses of unusedAddr.
var loopbackHosts atomic.Uint32

// unusedAddr returns a free port on a loopback address of its own, where no other test will take it.
func unusedAddr(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.61.%d:0", 1+loopbackHosts.Add(1)%250))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

func (b *blockable) request(t *testing.T, method, path, body string) (status int, text string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), await.Limit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+b.adminAddr()+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	content, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(content)
}

// awaitResponse repeats a request until it gets a status and a body that contains want.
func (b *blockable) awaitResponse(t *testing.T, method, path, body string, status int, want string) {
	t.Helper()
	await.Until(t, fmt.Sprintf("%s responds %d with %q", path, status, want), func() error {
		if got, text := b.request(t, method, path, body); got != status || !strings.Contains(text, want) {
			time.Sleep(100 * time.Millisecond)
			return fmt.Errorf("%d %.500s", got, text)
		}
		return nil
	})
}

func (b *blockable) blockCoordinator(t *testing.T) {
	keep := func(string, string) bool { b.block(); return true }
	q := coord.Query{Topics: true, Filter: &coord.Filter{Keep: keep}}
	go func() { _, _ = b.source.Snapshot(t.Context(), q) }()
	await.True(t, "the coordinator is blocked", b.blocked.Load)
}

// blockEventLoop opens a silent connection, which its event loop logs when it closes it.
func (b *blockable) blockEventLoop(t *testing.T) {
	b.armed.Store(true)
	conn, err := net.Dial("tcp", b.client.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	await.True(t, "the event loop is blocked", b.blocked.Load)
}

// awaitReport waits until health, readiness, the metrics and the log show a stalled loop.
func (b *blockable) awaitReport(t *testing.T, loop string) {
	t.Helper()
	b.awaitResponse(t, "GET", "/healthz", "", http.StatusServiceUnavailable, "stalled for over 10s: "+loop)
	b.awaitResponse(t, "GET", "/readyz?scope=node", "", http.StatusServiceUnavailable, loop)
	b.awaitResponse(t, "GET", "/metrics", "", http.StatusOK, "\nmortarmq_stalled_loops 1\n")
	await.True(t, "the log shows where the loop waits", func() bool {
		_, record, _ := strings.Cut(b.output.String(), string(logevent.LoopStalled))
		return strings.Contains(record, "(*blockable).block")
	})
}

const (
	publishPath = "/api/v1/topics/orders/messages"
	publishBody = `{"messages":[{"value":"x"}]}`
)

func dialWithTopic(t *testing.T, addrs string) (c *goclient.Client) {
	t.Helper()
	await.Until(t, "the topic exists", func() (err error) {
		if c == nil {
			if c, err = goclient.Dial(t.Context(), addrs, goclient.WithLogger(nil)); err != nil {
				return err
			}
		}
		_, err = c.Declare(t.Context(), "orders", goclient.DeclareOptions{Partitions: 1})
		return err
	})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestLoops_AStandaloneBrokerReportsAStallAndRecovers(t *testing.T) {
	t.Parallel()
	b := startBlockable(t, "--listen-client", "127.0.0.1:0")
	dialWithTopic(t, b.client.Addr().String())
	b.blockEventLoop(t)
	if status, text := b.request(t, "POST", publishPath, publishBody); status < 500 {
		t.Errorf("a publish through the blocked loop gets %d %s", status, text)
	}
	b.awaitReport(t, "event loop 0")
	b.release()
	b.awaitResponse(t, "GET", "/healthz", "", http.StatusOK, "serving")
	b.awaitResponse(t, "POST", publishPath, publishBody, http.StatusOK, "sequence")
}

func TestLoops_ClientsOfAStalledLeaderReachItsSuccessor(t *testing.T) {
	t.Parallel()
	for loop, block := range map[string]func(*blockable, *testing.T){
		"coordinator": (*blockable).blockCoordinator, "event loop 0": (*blockable).blockEventLoop,
	} {
		t.Run(loop, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), await.Limit)
			defer cancel()
			nodes, addrs := startBlockableCluster(t)
			consumer, err := dialWithTopic(t, addrs).NewConsumer(ctx, "orders", "g", goclient.ConsumerOptions{})
			if err != nil {
				t.Fatal(err)
			}
			old := awaitReadyLeader(t, nodes)

			block(old, t)
			old.awaitReport(t, loop)
			await.True(t, "it has handed over", old.node.Sidelined)
			old.awaitResponse(t, "POST", publishPath, publishBody, http.StatusOK, "sequence")
			if n, err := consumer.Receive(ctx, make([]*goclient.Message, 1)); n != 1 {
				t.Fatalf("the old leader's consumer receives nothing: %v", err)
			}

			old.release()
			old.awaitResponse(t, "GET", "/readyz", "", http.StatusOK, "")
			old.awaitResponse(t, "GET", "/metrics", "", http.StatusOK, "\nmortarmq_unfit_to_lead 0\n")
		})
	}
}
