package handshake_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

// port is a server with one place, which counts the handshakes that reach its certificate.
type port struct {
	gate           *handshake.Gate
	queue          *handshake.Queue
	server, client *tls.Config
	computed       atomic.Int64
}

func newPort(t *testing.T) *port {
	ca := testca.New(t)
	pair := ca.Pair("broker")
	p := &port{gate: handshake.NewGate(1), client: &tls.Config{RootCAs: ca.Pool, ServerName: "localhost"}}
	p.queue = p.gate.NewQueue()
	p.server = &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		p.computed.Add(1)
		return &pair, nil
	}}
	return p
}

func (p *port) serve(socket handshake.Socket, deadline time.Time) <-chan error {
	result := make(chan error, 1)
	go func() {
		c := p.queue.Begin(socket, deadline, nil)
		err := tls.Server(c, p.server).Handshake()
		c.Finish()
		result <- err
	}()
	return result
}

func (p *port) expectIdle(t *testing.T) {
	t.Helper()
	if s := p.gate.Stats(); s.Computing != 0 || s.Waiting != 0 {
		t.Errorf("the gate is not idle: %+v", s)
	}
}

func TestConn_CertificatesAreUsedAndVerifiedOnlyWithAPlace(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		p, clients := newPort(t), testca.New(t)
		var inside, steps atomic.Int64
		compute := func() {
			steps.Add(1)
			if n := inside.Add(1); n > 1 || p.gate.Stats().Computing != 1 {
				t.Errorf("%d handshakes compute at once: %+v", n, p.gate.Stats())
			}
			time.Sleep(time.Millisecond) // lets any other one overlap
			inside.Add(-1)
		}
		p.server.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { compute(); return nil, nil }
		p.server.VerifyConnection = func(tls.ConnectionState) error { compute(); return nil }
		p.server.ClientAuth, p.server.ClientCAs = tls.RequireAndVerifyClientCert, clients.Pool
		p.client.MaxVersion, p.client.Certificates = version, []tls.Certificate{clients.Pair("app")}
		const crowd = 20
		var wg sync.WaitGroup
		for range crowd {
			client, server := handshaketest.Pair(t)
			wg.Go(func() {
				result := p.serve(server, time.Time{})
				if err := errors.Join(tls.Client(client, p.client).Handshake(), <-result); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		p.expectIdle(t)
		if steps.Load() != 2*crowd {
			t.Errorf("%d steps were observed", steps.Load())
		}
	}
}

func TestConn_ASilentOrSlowClientHoldsNoPlace(t *testing.T) {
	p, hello := newPort(t), handshaketest.Hello()
	for _, sent := range [][]byte{nil, hello[:1], hello[:len(hello)-1], hello} {
		client, server := handshaketest.Pair(t)
		client.Write(sent)
		p.serve(server, time.Time{})
	}
	await.Equal(t, "the complete hello is answered", 1, p.computed.Load)
	client, server := handshaketest.Pair(t)
	result := p.serve(server, time.Now().Add(await.Limit))
	client.SetDeadline(time.Now().Add(await.Limit))
	if err := tls.Client(client, p.client).Handshake(); err != nil || <-result != nil {
		t.Fatalf("the handshake behind the slow clients failed: %v", err)
	}
	await.Equal(t, "no place is held", 0, func() int { return p.gate.Stats().Computing })
}

func TestConn_AClientThatDoesNotReadHoldsNoPlace(t *testing.T) {
	p := newPort(t)
	client, server := handshaketest.Pair(t)
	client.Write([]byte{0})
	c := p.queue.Begin(server, time.Time{}, nil)
	if _, err := c.Read(make([]byte, 1)); err != nil || p.gate.Stats().Computing != 1 {
		t.Fatalf("read: %v, %+v", err, p.gate.Stats())
	}
	go c.Write(make([]byte, 32<<20)) // more than the sockets hold
	await.Equal(t, "no place is held", 0, func() int { return p.gate.Stats().Computing })
}

func TestConn_AClosedConnectionCostsNoComputation(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(client, server *net.TCPConn)
		want error
	}{
		"hang-up": {func(client, _ *net.TCPConn) { client.Close() }, handshake.ErrAbandoned},
		"reset":   {func(client, _ *net.TCPConn) { client.SetLinger(0); client.Close() }, handshake.ErrAbandoned},
		"evicted": {func(_, server *net.TCPConn) { server.Close() }, net.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPort(t)
			release := handshaketest.Occupy(t, p.gate)
			client, server := handshaketest.Pair(t)
			client.Write(handshaketest.Hello())
			result := p.serve(server, time.Time{})
			handshaketest.AwaitWaiting(t, p.gate, 1)
			c.end(client, server)
			handshaketest.AwaitWaiting(t, p.gate, 0) // without a turn
			if err := <-result; !errors.Is(err, c.want) || p.computed.Load() != 0 || p.gate.Stats().Abandoned != 1 {
				t.Errorf("got %v after %d computations: %+v", err, p.computed.Load(), p.gate.Stats())
			}
			release()
			p.expectIdle(t)
		})
	}
}

// The client has sent its Finished message and a request, and has shut its side, before the server gets a place.
func TestConn_AClientThatHangsUpAfterItsLastMessageIsServed(t *testing.T) {
	p := newPort(t)
	client, server := handshaketest.Pair(t)
	result := p.serve(server, time.Time{})
	var release func()
	p.client.VerifyConnection = func(tls.ConnectionState) error {
		release = handshaketest.Occupy(t, p.gate)
		return nil
	}
	if err := errors.Join(tls.Client(client, p.client).Handshake(), client.CloseWrite()); err != nil {
		t.Fatal(err)
	}
	handshaketest.AwaitWaiting(t, p.gate, 1)
	release()
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// deadlineRecorder remembers the latest deadline for both directions.
type deadlineRecorder struct {
	*net.TCPConn
	deadline time.Time
}

func (r *deadlineRecorder) SetDeadline(t time.Time) error {
	r.deadline = t
	return r.TCPConn.SetDeadline(t)
}

func TestConn_AWaitPostponesTheDeadlineByItsLength(t *testing.T) {
	p := newPort(t)
	release := handshaketest.Occupy(t, p.gate)
	client, server := handshaketest.Pair(t)
	client.Write([]byte{0})
	socket, deadline := &deadlineRecorder{TCPConn: server}, time.Now().Add(time.Hour)
	var reports []bool
	c := p.queue.Begin(socket, deadline, func(waiting bool) {
		reports = append(reports, waiting)
		release() // the place arrives before the wait has begun, which must not lose it
	})
	_, err := c.Read(make([]byte, 1))
	waited := c.Finish()
	if err != nil || waited <= 0 || socket.deadline.Sub(deadline) != waited || p.gate.Stats().Waited != waited {
		t.Errorf("got %v after %v; the deadline moved by %v", err, waited, socket.deadline.Sub(deadline))
	}
	if len(reports) != 2 || !reports[0] || reports[1] {
		t.Errorf("the wait was reported as %v", reports)
	}
}

func TestConn_ASilentClientTimesOut(t *testing.T) {
	p := newPort(t)
	_, server := handshaketest.Pair(t)
	if err := <-p.serve(server, time.Now().Add(time.Millisecond)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	p.expectIdle(t)
}

// The limits reference states this bound.
func TestConn_AWaitingHandshakeTakesUnder16KiB(t *testing.T) {
	const crowd = 200
	p, hello := newPort(t), handshaketest.Hello()
	handshaketest.Occupy(t, p.gate)
	inUse := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc + m.StackInuse)
	}
	var sockets []*net.TCPConn
	for range crowd {
		client, server := handshaketest.Pair(t)
		client.Write(hello)
		sockets = append(sockets, server)
	}
	before := inUse()
	for _, socket := range sockets {
		p.serve(socket, time.Time{})
	}
	handshaketest.AwaitWaiting(t, p.gate, crowd)
	each := (inUse() - before) / crowd
	t.Logf("%d bytes each", each)
	if each > 16<<10 {
		t.Errorf("a waiting handshake takes %d bytes", each)
	}
}

func (p *port) listen(t *testing.T, timeout time.Duration) net.Listener {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	alwaysTLS := func(handshake.Socket) (bool, error) { return true, nil }
	l := p.queue.NewListener(connlimit.NewListener(tcp, 16), p.server, timeout, alwaysTLS)
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			conn.Write([]byte("served"))
			conn.Close()
		}
	}()
	return l
}

func TestListener_AWaitDoesNotCountAgainstTheTimeout(t *testing.T) {
	const timeout = 300 * time.Millisecond
	p := newPort(t)
	addr := p.listen(t, timeout).Addr().String()
	handshaketest.OutlastsTimeout(t, p.gate, timeout, func() error {
		conn, err := tls.Dial("tcp", addr, p.client)
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = io.ReadFull(conn, make([]byte, len("served")))
		return err
	})
}

func TestListener_CloseEndsWaitingHandshakes(t *testing.T) {
	p := newPort(t)
	l := p.listen(t, time.Hour)
	handshaketest.Occupy(t, p.gate)
	handshaketest.Dial(t, l.Addr().String()).Write(handshaketest.Hello())
	handshaketest.AwaitWaiting(t, p.gate, 1)
	l.Close()
	handshaketest.AwaitWaiting(t, p.gate, 0)
}

func TestDial_WaitsForAPlaceUntilItsContextEnds(t *testing.T) {
	p, own := newPort(t), handshake.NewGate(1)
	addr := p.listen(t, time.Hour).Addr().String()
	dial := func(ctx context.Context) <-chan error {
		result := make(chan error, 1)
		go func() {
			conn, err := own.NewQueue().Dial(ctx, addr, &tls.Config{RootCAs: p.client.RootCAs})
			if err == nil {
				_, err = io.ReadFull(conn, make([]byte, len("served")))
				conn.Close()
			}
			result <- err
		}()
		return result
	}
	release := handshaketest.Occupy(t, own)
	ctx, cancel := context.WithCancel(t.Context())
	canceled, patient := dial(ctx), dial(t.Context())
	handshaketest.AwaitWaiting(t, own, 2)
	cancel()
	if err := <-canceled; !errors.Is(err, context.Canceled) {
		t.Errorf("the canceled dial returned %v", err)
	}
	release()
	if err := <-patient; err != nil || own.Stats().Computing != 0 {
		t.Errorf("the other dial returned %v: %+v", err, own.Stats())
	}
}
