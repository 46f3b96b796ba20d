package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// withAndWithoutTLS runs a test without TLS and with it.
func withAndWithoutTLS(t *testing.T, test func(t *testing.T, change func(o *Options))) {
	t.Run("plain", func(t *testing.T) { test(t, func(*Options) {}) })
	t.Run("tls", func(t *testing.T) { test(t, func(o *Options) { o.TLS = true }) })
}

// wiretap notes what the connections of a node carry, both ways.
type wiretap struct {
	mu   sync.Mutex
	seen bytes.Buffer
}

type tappedConn struct {
	net.Conn
	tap *wiretap
}

func (w *wiretap) dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return &tappedConn{conn, w}, nil
}

func (w *wiretap) note(b []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen.Write(b)
}

func (w *wiretap) saw(b []byte) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return bytes.Contains(w.seen.Bytes(), b)
}

func (c *tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.tap.note(b[:n])
	return n, err
}

func (c *tappedConn) Write(b []byte) (int, error) {
	c.tap.note(b)
	return c.Conn.Write(b)
}

// TestTLS_OneNodeThatWantsItIsEnough has each of two nodes want it, both, and none.
func TestTLS_OneNodeThatWantsItIsEnough(t *testing.T) {
	words := []byte("what nobody else may read")
	for name, wants := range map[string][]replica.NodeID{"none": nil, "the caller": {1}, "who is called": {2}, "both": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			tap := new(wiretap)
			nodes := newNodes(t, 2, func(o *Options) {
				o.Dial = tap.dial
				for _, id := range wants {
					o.TLS = o.TLS || id == o.Self
				}
			})
			waitConnected(t, nodes)
			for i, n := range nodes {
				other := nodes[1-i]
				for _, e := range n.rec.wait(t, "lanes", int(peerwire.Lanes), func(e *event) bool { return e.what == "connected" }) {
					if e.peer.TLS != (len(wants) > 0) {
						t.Errorf("node %d says that the lane %v has TLS: %v", n.id, e.lane, e.peer.TLS)
					}
				}
				f := appendAt(1)
				if !n.Append(other.id, &f, words, nil) {
					t.Fatal("APPEND was refused")
				}
				if got := other.rec.waitOne(t, "APPEND", n.id); !bytes.Equal(got.payload, words) {
					t.Errorf("%q has arrived", got.payload)
				}
			}
			if tap.saw(words) != (len(wants) == 0) {
				t.Errorf("who listens reads it: %v", tap.saw(words))
			}
		})
	}
}

// TestTLS_ManInTheMiddleIsDetected has a proxy speak TLS with either node and pass everything on.
func TestTLS_ManInTheMiddleIsDetected(t *testing.T) {
	called := newNodes(t, 1, func(o *Options) {
		shortTimeouts(o)
		o.Self, o.Peers = 2, map[replica.NodeID]string{1: "127.0.0.1:1"}
	})[0]
	config, err := tlsConfig()
	if err != nil {
		t.Fatal(err)
	}
	toCaller := func(conn net.Conn) net.Conn { return tls.Server(conn, config) }
	toCalled := func(conn net.Conn) net.Conn { return tls.Client(conn, config) }
	plain := func(conn net.Conn) net.Conn { return conn }
	for name, way := range map[string]struct{ near, far func(conn net.Conn) net.Conn }{
		"TLS on both sides":      {toCaller, toCalled},
		"TLS with the caller":    {toCaller, plain},
		"TLS with who is called": {plain, toCalled},
	} {
		t.Run(name, func(t *testing.T) {
			middle := listen(t)
			var relays sync.WaitGroup
			t.Cleanup(func() { // after the caller's end
				_ = middle.Close()
				relays.Wait()
			})
			relays.Go(func() {
				for {
					conn, err := middle.Accept()
					if err != nil {
						return
					}
					relays.Go(func() {
						near := way.near(conn)
						defer func() { _ = conn.Close() }()
						raw, err := net.Dial("tcp", called.Addr().String())
						if err != nil {
							return
						}
						far := way.far(raw)
						relays.Go(func() {
							_, _ = io.Copy(near, far)
							_ = conn.Close()
						})
						_, _ = io.Copy(far, near)
						_ = raw.Close()
					})
				}
			})
			caller := startNode(t, 1, listen(t), map[replica.NodeID]string{2: middle.Addr().String()}, func(o *Options) {
				shortTimeouts(o)
				o.TLS = name != "TLS with who is called"
			})
			await.True(t, "there is a refusal", func() bool {
				missing := caller.Missing()
				return len(missing) == 1 && strings.Contains(missing[0], "does not know the secret")
			})
			if err := caller.Close(); err != nil {
				t.Error(err)
			}
			for _, n := range []*node{caller, called} {
				if n.rec.count(func(e *event) bool { return e.what == "connected" }) > 0 {
					t.Errorf("node %d is connected through somebody else", n.id)
				}
			}
		})
	}
}

// A node of a version without TLS ends the connection when it sees that it begins.
func TestTLS_OlderNodesAreNamedAsTheReason(t *testing.T) {
	old := listen(t)
	var calls atomic.Int64
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer func() { _ = old.Close() }()
	accepting.Go(func() {
		for {
			conn, err := old.Accept()
			if err != nil {
				return
			}
			calls.Add(1)
			_, _ = readHandshake(conn, peerwire.KindHello)
			_ = conn.Close()
		}
	})
	n := startNode(t, 1, listen(t), map[replica.NodeID]string{2: old.Addr().String()}, func(o *Options) {
		shortTimeouts(o)
		o.TLS = true
	})
	await.True(t, "the reason is reported", func() bool {
		missing := n.Missing()
		return len(missing) == 1 && strings.Contains(missing[0], "a node of an older version does not speak TLS")
	})
	before := calls.Load()
	await.True(t, "the node dials again", func() bool { return calls.Load() > before+10*int64(peerwire.Lanes) })
	if lines := strings.Count(n.logs.String(), "peer unreachable"); lines > 2 {
		t.Errorf("%d lines were logged:\n%s", lines, n.logs.String())
	}
}

// A dialer that does not use TLS gets the reason for its refusal.
func TestTLS_PlainDialerGetsTheReason(t *testing.T) {
	nodes := newNodes(t, 2, func(o *Options) { o.TLS = o.Self == 2 })
	conn, err := net.Dial("tcp", nodes[1].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := nodes[0].dialHandshake(conn, 2, linkID{lane: peerwire.Log}); !errors.Is(err, ErrPlain) || !strings.Contains(err.Error(), "peer_tls") {
		t.Errorf("the caller is told %v", err)
	}
}

// A node that is stopping accepts a connection, closes it, and refuses the next one.
func TestTLS_AStoppingNodeIsNotTakenForAnOlderOne(t *testing.T) {
	stopping := listen(t)
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer func() { _ = stopping.Close() }()
	accepting.Go(func() {
		for {
			conn, err := stopping.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	})
	own := listen(t)
	defer func() { _ = own.Close() }()
	var stopped bool
	tr, err := New(Options{
		Self: 1, Listener: own, Peers: map[replica.NodeID]string{2: stopping.Addr().String()}, Secret: testSecret, TLS: true,
		Handler: newRecorder(), Identity: func() Identity { return testIdentity }, HandshakeTimeout: await.Limit,
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if stopped {
				return nil, syscall.ECONNREFUSED
			}
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	tr.ctx = t.Context() // not started, so that only the test dials
	// Several restarts do not add up.
	for range 2 * tlsHangUpsBeforeHint {
		for _, want := range []error{errPeerClosed, syscall.ECONNREFUSED} {
			if _, err := tr.link(2, peerwire.Control).dial(t.Context()); !errors.Is(err, want) || strings.Contains(err.Error(), "TLS") {
				t.Fatalf("got %v, want %v", err, want)
			}
			stopped = !stopped
		}
	}
}
