package native

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/protocol"
)

// serveTLS starts a TLS server, and returns it with a client configuration.
func serveTLS(t testing.TB, e *fakeEngine, change func(*Options)) (*Server, *tls.Config) {
	t.Helper()
	ca := testca.New(t)
	s := serve(t, e, func(o *Options) {
		o.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Pair("broker")}}
		if change != nil {
			change(o)
		}
	})
	return s, &tls.Config{RootCAs: ca.Pool, ServerName: "localhost"}
}

func connectTLS(t *testing.T, s *Server, c *tls.Config) *peer {
	t.Helper()
	conn, err := tls.Dial("tcp", s.Addr().String(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	p := &peer{t: t, conn: conn, r: bufio.NewReaderSize(conn, 64<<10)}
	p.send(connectFrame("t"))
	p.expectOK(protocol.OpConnect)
	return p
}

func TestTLS_RespondsLikePlainTCP(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(4)
	s, c := serveTLS(t, e, nil)
	var wg sync.WaitGroup
	for id := range 4 {
		p := connectTLS(t, s, c)
		wg.Go(func() { pipeline(t, p, rand.New(rand.NewPCG(2, uint64(id))), 5000) })
	}
	wg.Wait()
	p := connectTLS(t, s, c)
	p.send(pubFrame(nil, 1, make([]byte, 3<<20)))
	p.expectPub(1)
}

func TestTLS_AClientThatHasShutItsSideGetsItsAnswers(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub }
	s, c := serveTLS(t, e, nil)
	p := connectTLS(t, s, c)
	p.send(pubFrame(pubFrame(nil, 1, nil), 2, nil))
	held := e.takeHeld(t, 2)
	if addr := held[0].c.Addr(); addr != p.conn.(net.Conn).LocalAddr().String() {
		t.Errorf("the broker takes the client for %s", addr)
	}
	if err := p.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	awaitHalfClose(t, held[0].c.(*conn))
	for i := range held {
		respond(&held[i])
	}
	p.expectPub(1)
	p.expectPub(2)
	p.expectEOF()
	wait(t, "the engine hears of the end", e.gone)
}

func TestTLS_PlainClientGetsAnError(t *testing.T) {
	t.Parallel()
	s, c := serveTLS(t, newFakeEngine(1), nil)
	p := dial(t, s)
	p.send(connectFrame("t"))
	if text := p.expectErr(protocol.CodeUnsupportedVersion, protocol.OpConnect); !strings.Contains(text, "--tls") {
		t.Errorf("the error is %q", text)
	}
	p.expectEOF()
	connectTLS(t, s, c)

	s, c = serveTLS(t, newFakeEngine(1), func(o *Options) { o.TLSOptional = true })
	p = connect(t, s)
	p.send(pubFrame(nil, 1, nil))
	p.expectPub(1)
	connectTLS(t, s, c)
}

func TestTLS_IncompleteHandshakeIsClosed(t *testing.T) {
	t.Parallel()
	s, _ := serveTLS(t, newFakeEngine(1), func(o *Options) { o.AuthTimeout = time.Second })
	for name, sent := range map[string]string{"nothing": "", "half a handshake": "\x16\x03\x01", "no handshake": "\x16" + strings.Repeat("x", 100)} {
		nc, err := net.Dial("tcp", s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		if _, err := nc.Write([]byte(sent)); err != nil {
			t.Fatal(err)
		}
		_ = nc.SetReadDeadline(time.Now().Add(await.Limit))
		buf := make([]byte, 1024)
		for err == nil {
			_, err = nc.Read(buf)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("who sends %s stays connected", name)
		}
	}
	awaitStats(t, s, "failed handshakes are counted", func(st Stats) bool { return st.TLSFailures == 2 })
}

func TestTLS_ShutdownAnswersAndLeavesNothing(t *testing.T) {
	t.Parallel()
	s, c := serveTLS(t, newFakeEngine(1), func(o *Options) { o.Linger = 50 * time.Millisecond })
	silent := dial(t, s)
	checkGracefulShutdown(t, s, func() *peer { return connectTLS(t, s, c) })
	silent.expectEOF()
}

// checkGracefulShutdown shuts down a server with one silent connection and several active ones, which must get all
// their responses first.
func checkGracefulShutdown(t *testing.T, s *Server, connected func() *peer) {
	t.Helper()
	peers := make([]*peer, 8)
	for i := range peers {
		peers[i] = connected()
		peers[i].send(pubFrame(nil, 1, nil))
	}
	awaitStats(t, s, "all are accepted", func(st Stats) bool { return st.Connections == int64(len(peers)+1) })
	for _, p := range peers {
		p.expectPub(1)
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	for _, p := range peers {
		p.expectEOF()
	}
	if n := s.Stats().Connections; n != 0 {
		t.Errorf("%d connections are left", n)
	}
}

// A forced shutdown waits neither for half-closed connections nor for the engine's responses to them.
func TestTLS_ShutdownClosesHalfClosedConnections(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub }
	s, c := serveTLS(t, e, func(o *Options) { o.AnswerGrace, o.Linger = time.Hour, time.Hour })
	p := connectTLS(t, s, c)
	p.send(pubFrame(nil, 1, nil))
	held := e.takeHeld(t, 1)
	if err := p.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	awaitHalfClose(t, held[0].c.(*conn))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	ended := make(chan error, 1)
	go func() { ended <- s.Shutdown(ctx) }()
	if err := wait(t, "the end", ended); err == nil || !strings.Contains(err.Error(), "1 connections were closed before all their responses were sent") {
		t.Errorf("Shutdown: %v", err)
	}
}

func TestTLS_ClientThatNeverReadsIsClosed(t *testing.T) {
	t.Parallel()
	e := holdHeartbeats(newFakeEngine(1))
	s, c := serveTLS(t, e, shortReadTimeouts)
	pushUntilClosed(t, s, e, connectTLS(t, s, c))
}

// shortReadTimeouts makes a server close clients that do not read after a short time.
func shortReadTimeouts(o *Options) {
	o.SlowConsumer, o.AnswerGrace, o.Linger = 100*time.Millisecond, 50*time.Millisecond, 50*time.Millisecond
}

// pushUntilClosed pushes messages to p, which reads none, until the server has closed and released it.
func pushUntilClosed(t *testing.T, s *Server, e *fakeEngine, p *peer) {
	t.Helper()
	c := subscribed(t, p, e)
	await.True(t, "it is closed", func() bool {
		for i := 0; i < 50 && c.Outstanding() <= port.OutboundPause; i++ { // as long as the sockets take some
			c.Push(msgFrame(1, 100_000))
			c.Flush()
		}
		return len(e.gone) > 0
	})
	awaitStats(t, s, "nothing of it is left", func(st Stats) bool { return st.Connections == 0 })
}

func TestTLS_ConnectionsCountBeforeTheyHaveSaidAnything(t *testing.T) {
	t.Parallel()
	s, _ := serveTLS(t, newFakeEngine(1), func(o *Options) { o.MaxConnections, o.TLSOptional, o.AuthTimeout = 2, true, await.Limit })
	first := connect(t, s)
	dial(t, s)
	refused := dial(t, s)
	refused.send(connectFrame("t"))
	refused.expectErr(protocol.CodeBackpressure, protocol.OpConnect)
	refused.expectEOF()
	if st := s.Stats(); st.Connections != 2 || st.Rejected != 1 {
		t.Errorf("%+v", st)
	}
	_ = first.conn.Close()
	awaitStats(t, s, "there is room again", func(st Stats) bool { return st.Connections == 1 })
	connect(t, s)
}
