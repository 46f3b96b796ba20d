package transport

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func rsa2048() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 2048) }
func p384() (crypto.Signer, error)    { return ecdsa.GenerateKey(elliptic.P384(), rand.Reader) }

// startSecure starts a site with TLS on every client-facing port, and returns what its clients trust.
func startSecure(t *testing.T, o site.Options, newKey func() (crypto.Signer, error)) (*site.Fixture, *tls.Config) {
	ca := testca.New(t)
	ca.NewKey = newKey
	o.Admin.TLS = &tls.Config{RootCAs: ca.Pool}
	f := site.Prepare(t, o)
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": cert, "tls_key_file": key, "tls_optional": true, "admin_tls": true,
		})
	}
	return f.Start(), o.Admin.TLS
}

// The broker is paused, so each client has given up before its connection is accepted.
func TestCrowd_NoPortComputesForAClientThatGaveUp(t *testing.T) {
	t.Parallel()
	f, _ := startSecure(t, site.Options{Kafka: true, WebSocket: true, RocketMQ: true}, p384)
	n, broker := f.Nodes[0], f.Broker()
	check(t, broker.Signal(syscall.SIGSTOP))
	var status syscall.WaitStatus
	_, err := syscall.Wait4(broker.PID(), &status, syscall.WUNTRACED, nil)
	check(t, err)
	conns := map[string]*net.TCPConn{}
	for port, addr := range map[string]string{
		"client": n.ClientAddr, "WebSocket": n.WebSocketAddr, "admin": n.AdminAddr, "Kafka": n.KafkaAddr,
		"RocketMQ": n.RocketMQAddr,
	} {
		conns[port] = handshaketest.Dial(t, addr)
		_, err := conns[port].Write(handshaketest.Hello())
		check(t, err)
		check(t, conns[port].CloseWrite())
	}
	check(t, broker.Signal(syscall.SIGCONT))
	for port, conn := range conns {
		if response, _ := io.ReadAll(conn); len(response) > 0 {
			t.Errorf("the %s port responded with %d bytes", port, len(response))
		}
	}
	if got := f.Metrics(0).Sum("mortarmq_tls_handshakes_abandoned_total"); int(got) < len(conns) {
		t.Errorf("%v abandoned handshakes were counted, want %d", got, len(conns))
	}
}

func TestCrowd_ReconnectsWithoutAnElection(t *testing.T) {
	t.Parallel()
	storm{clients: 200, knownNodes: 3, newKey: rsa2048}.run(t)
}

func TestSoakCrowd_TenThousandClientsReconnectWithoutAnElection(t *testing.T) {
	testsize.Soak(t)
	clients := newSocketLimit(t).fitClients(t, 10_000)
	// This covers a TLS session for each client, the waiting handshakes and garbage.
	maxGrowth := int64(clients) * 64 << 10
	defaults := site.Config{"lease_ms": nil, "quorum_timeout_ms": nil}
	for name, s := range map[string]storm{
		"RSA-2048 on every node": {clients: clients, knownNodes: 3, newKey: rsa2048, config: defaults},
		"P-384 on the leader":    {clients: clients, knownNodes: 1, newKey: p384, config: defaults},
	} {
		t.Run(name, func(t *testing.T) {
			if growth := s.run(t); growth > maxGrowth {
				t.Errorf("a node's memory grew by %d MiB, and the limit is %d MiB", growth>>20, maxGrowth>>20)
			}
		})
	}
}

// member is a Go client with the default timeouts and backoff. It starts without TLS, which keeps the setup cheap.
type member struct {
	producer *client.Producer
	secure   *atomic.Pointer[tls.Config]
	dialer   *crowdDialer

	mu    sync.Mutex
	plain []net.Conn
}

func (m *member) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	m.mu.Lock()
	if config := m.secure.Load(); config != nil {
		m.mu.Unlock()
		return m.dialer.dial(ctx, addr, config)
	}
	defer m.mu.Unlock()
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		m.plain = append(m.plain, conn)
	}
	return conn, err
}

// cut closes the connections without TLS, except for the newest keep.
func (m *member) cut(keep int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for ; len(m.plain) > keep; m.plain = m.plain[1:] {
		m.plain[0].Close()
	}
}

func (m *member) join(t *testing.T, addrs string) error {
	return await.Poll(t.Context(), "a client has connected", func() error {
		c, err := client.Dial(t.Context(), addrs, client.WithDialer(m.dial), client.WithLogger(nil))
		if err != nil {
			return err
		}
		t.Cleanup(func() { c.Close() })
		m.producer, err = c.NewProducer(t.Context(), "crowd", client.ProducerOptions{DeliveryTimeout: time.Hour})
		if err == nil {
			err = m.publish(t.Context())
		}
		m.cut(1) // the idle control connection would take another descriptor
		return err
	})
}

func (m *member) publish(ctx context.Context) error {
	_, err := m.producer.Send(ctx, client.Record{Value: []byte("here")})
	return err
}

// probe checks a node's health over a new connection, and returns how long that took.
func probe(t *testing.T, addr string, trust *tls.Config) time.Duration {
	start := time.Now()
	web := http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}, Timeout: await.Limit}
	resp, err := web.Get("https://" + addr + "/healthz")
	check(t, err)
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		t.Errorf("a health probe got %s: %s", resp.Status, text)
	}
	return time.Since(start)
}

// storm describes clients of three nodes that all reconnect at once.
type storm struct {
	clients int
	// knownNodes is how many addresses each client has, beginning with the leader's. A client that times out tries the
	// next one, so with one address the leader takes every attempt.
	knownNodes int
	newKey     func() (crypto.Signer, error)
	config     site.Config
}

// run cuts the clients' connections. It checks that all of them reconnect with TLS and publish, while health probes
// succeed and the leader stays. It returns the most that a node's memory grew.
func (s storm) run(t *testing.T) (growth int64) {
	n := s.clients
	f, trust := startSecure(t, site.Options{Nodes: 3, Config: s.config}, s.newKey)
	f.AwaitFeatures()
	var list []string
	for i, leader := 0, f.Leader(); i < s.knownNodes; i++ {
		list = append(list, f.Nodes[(leader+i)%len(f.Nodes)].ClientAddr)
	}
	addrs := strings.Join(list, ",")
	_, err := site.Dial(t, addrs).Declare(t.Context(), "crowd", client.DeclareOptions{Partitions: 1})
	check(t, err)

	var secure atomic.Pointer[tls.Config]
	var joining errgroup.Group
	joining.SetLimit(64)
	crowd, dialer := make([]member, n), newCrowdDialer(newSocketLimit(t))
	for i := range crowd {
		crowd[i].secure, crowd[i].dialer = &secure, dialer
		joining.Go(func() error { return crowd[i].join(t, addrs) })
	}
	check(t, joining.Wait())
	leader := f.Leader()
	epoch := f.Metrics(leader).Sum("mortarmq_leader_epoch")
	var before []harness.Usage
	for id := range f.Nodes {
		usage, err := f.Node(id).Usage()
		check(t, err)
		before = append(before, usage)
	}

	secure.Store(trust)
	start := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), 4*await.Limit)
	defer cancel()
	var returning errgroup.Group
	var in atomic.Int64
	for i := range crowd {
		crowd[i].cut(0) // this frees the descriptors for the burst
	}
	returning.Go(func() error {
		dialer.burst(ctx, f.Nodes[leader].ClientAddr, n)
		return nil
	})
	for i := range crowd {
		returning.Go(func() error {
			if err := crowd[i].publish(ctx); err != nil {
				return fmt.Errorf("only %d of %d clients got in: %w", in.Load(), n, err)
			}
			in.Add(1)
			return nil
		})
	}
	mostWaiting, slowestProbe := 0.0, time.Duration(0)
	for int(in.Load()) < n && ctx.Err() == nil {
		mostWaiting = max(mostWaiting, f.Metrics(leader).Sum("mortarmq_tls_handshakes_waiting"))
		slowestProbe = max(slowestProbe, probe(t, f.Nodes[leader].AdminAddr, trust))
		time.Sleep(500 * time.Millisecond)
	}
	check(t, returning.Wait())
	t.Logf("%d clients got in after %v; at the leader, node %d, up to %v waited and the slowest probe took %v",
		n, time.Since(start), leader, mostWaiting, slowestProbe)

	for id := range f.Nodes {
		metrics := f.Metrics(id)
		if now := metrics.Sum("mortarmq_leader_epoch"); now != epoch {
			t.Errorf("node %d has epoch %v, and before the storm it was %v", id, now, epoch)
		}
		usage, err := f.Node(id).Usage()
		check(t, err)
		growth = max(growth, usage.PeakRSS-before[id].RSS)
		t.Logf("node %d: %d MiB before, a peak of %d MiB, %v of CPU time, %v abandoned handshakes",
			id, before[id].RSS>>20, usage.PeakRSS>>20, usage.CPU()-before[id].CPU(),
			metrics.Sum("mortarmq_tls_handshakes_abandoned_total"))
	}
	return growth
}
