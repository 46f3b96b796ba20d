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
				for lane := range peerwire.Lanes {
					l := n.link(other.id, lane)
					l.mu.Lock()
					if withTLS := l.currentSession.peer.TLS; withTLS != (len(wants) > 0) {
						t.Errorf("node %d says that the lane %v has TLS: %v", n.id, lane, withTLS)
					}
					l.mu.Unlock()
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
