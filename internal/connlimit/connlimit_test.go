package connlimit

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

type fakeConn struct {
	remote string
	closed *[]string
}

func (c fakeConn) Close() error {
	*c.closed = append(*c.closed, c.remote)
	return nil
}

func TestEvictable_ClosesTheOldestOfTheLargestSource(t *testing.T) {
	var e Evictable
	var closed []string
	began := time.Now()
	// These addresses are only keys; nothing connects to them.
	for _, remote := range []string{
		"192.0.2.1:1", "192.0.2.2:1", "[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8::3]:1", "[::ffff:192.0.2.2]:2",
		"192.0.2.3:1",
	} {
		e.Add(fakeConn{remote, &closed}, remote)
	}
	e.Remove(fakeConn{"192.0.2.3:1", &closed})
	for e.Evict() {
		if time.Since(began) < Grace {
			t.Fatal("a connection was evicted within its grace period")
		}
	}
	want := []string{
		"[2001:db8::1]:1", "192.0.2.2:1", "[2001:db8::2]:1", "192.0.2.1:1", "[2001:db8::3]:1", "[::ffff:192.0.2.2]:2",
	}
	if !slices.Equal(closed, want) || len(e.active.sources) != 0 {
		t.Errorf("closed %q, want %q; %d sources are left", closed, want, len(e.active.sources))
	}
}

// listen returns a Listener and a function that connects to it.
func listen(t *testing.T, limit int) (*Listener, func() (client, server net.Conn)) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = inner.Close() })
	l := NewListener(inner, limit)
	return l, func() (client, server net.Conn) {
		if client, err = net.Dial("tcp", l.Addr().String()); err == nil {
			server, err = l.Accept()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = client.Close(), server.Close() })
		_ = client.SetDeadline(time.Now().Add(await.Limit))
		return client, server
	}
}

func TestListener_EvictsOnlyUnprotectedConnections(t *testing.T) {
	l, connect := listen(t, 2)
	evicted := func(client net.Conn) {
		t.Helper()
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, io.EOF) || l.open.Load() != 2 {
			t.Fatalf("read: %v, with %d connections open", err, l.open.Load())
		}
	}
	busy, server := connect()
	release := Protect(ConnContext(t.Context(), server))
	idle, _ := connect()
	next, _ := connect()
	evicted(idle)
	if _, err := server.Write([]byte("x")); err != nil {
		t.Fatalf("the protected connection: %v", err)
	}
	_, _ = busy.Read(make([]byte, 1))
	release() // it counts as the most recently used one
	connect()
	evicted(next)
	connect()
	evicted(busy)
}

func TestListener_AWriteFailsWhenThePeerStopsReading(t *testing.T) {
	l, connect := listen(t, 1)
	l.writeTimeout = 20 * time.Millisecond
	_, server := connect()
	if _, err := server.Write(make([]byte, 64<<20)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// exemptConn may pause until its limit.
type exemptConn struct {
	net.Conn
	limit, longestPause time.Duration
}

func (c *exemptConn) MayPause(idle time.Duration) bool {
	c.longestPause = idle
	return idle < c.limit
}

func TestListener_AWriteOutlastsAnExemptPause(t *testing.T) {
	end, _ := net.Pipe()
	inner := &exemptConn{Conn: end, limit: 3 * time.Millisecond}
	c := &conn{Conn: inner, listener: &Listener{writeTimeout: time.Millisecond}}
	if _, err := c.Write([]byte{1}); !errors.Is(err, os.ErrDeadlineExceeded) || inner.longestPause != inner.limit {
		t.Errorf("got %v after %v", err, inner.longestPause)
	}
}

func TestShares_EachUserLeavesHalfToTheOthers(t *testing.T) {
	var s Shares
	fill := func(user string) int {
		for {
			if held, ok := s.Acquire(user, 16); !ok {
				return held
			}
		}
	}
	got := []int{fill("a"), fill("b"), fill("c"), fill("d"), fill("e"), fill("f")}
	if want := []int{8, 4, 2, 1, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	s.Release("e")
	if n := fill("f"); n != 1 || len(s.byUser) != 5 {
		t.Errorf("after a release the next user gets %d, and %d users are known", n, len(s.byUser))
	}
}
