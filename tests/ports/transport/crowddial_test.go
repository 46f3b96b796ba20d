package transport

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
)

// crowdDialer lets one process stand in for thousands of machines. Without it, the process would fill its own run
// queues, and its clients would time out and retry before they had sent anything.
type crowdDialer struct {
	sockets socketLimit
	// helloTurn covers connecting and the hello, and responses the rest of a handshake.
	helloTurn newestFirst
	responses *handshake.Queue
}

func newCrowdDialer(sockets socketLimit) *crowdDialer {
	return &crowdDialer{sockets: sockets, responses: handshake.NewGate(runtime.GOMAXPROCS(0)).NewQueue()}
}

// dial opens a TLS connection. It waits for its turn before it connects, so an attempt that ends there is cheap.
func (d *crowdDialer) dial(ctx context.Context, addr string, config *tls.Config) (net.Conn, error) {
	if err := d.helloTurn.take(ctx); err != nil {
		return nil, err
	}
	release := sync.OnceFunc(d.helloTurn.release)
	defer release()
	config = config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(addr)
	return d.sockets.dial(ctx, func() (net.Conn, error) {
		tcp, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		gated := d.responses.Begin(tcp.(*net.TCPConn), time.Time{}, nil)
		defer gated.Finish()
		secured := tls.Client(writeObserver{gated, release}, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			tcp.Close()
			return nil, err
		}
		return secured, nil
	})
}

// burst sends n copies of a hello at once, and returns when the broker has responded to each or closed its connection.
// It makes a crowd at the broker even on a machine where the clients that take turns are slower than the broker.
func (d *crowdDialer) burst(ctx context.Context, addr string, n int) {
	hello := handshaketest.Hello()
	var sending sync.WaitGroup
	for range n {
		sending.Go(func() {
			conn, err := d.sockets.dial(ctx, func() (net.Conn, error) { return net.Dial("tcp", addr) })
			if err != nil {
				return
			}
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			conn.Write(hello)
			conn.Read(make([]byte, 1))
		})
	}
	sending.Wait()
}

type writeObserver struct {
	net.Conn
	afterWrite func()
}

func (c writeObserver) Write(b []byte) (int, error) {
	defer c.afterWrite()
	return c.Conn.Write(b)
}

// newestFirst is a lock that goes to the latest arrival. In order of arrival, it would go only to attempts that are
// about to time out.
type newestFirst struct {
	mu      sync.Mutex
	held    bool
	waiters list.List // of chan struct{}, which is closed to pass the lock
}

func (l *newestFirst) take(ctx context.Context) error {
	l.mu.Lock()
	if !l.held {
		l.held = true
		l.mu.Unlock()
		return nil
	}
	passed := make(chan struct{})
	waiter := l.waiters.PushBack(passed)
	l.mu.Unlock()
	select {
	case <-passed:
		return nil
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-passed: // just now
		return nil
	default:
		l.waiters.Remove(waiter)
		return ctx.Err()
	}
}

func (l *newestFirst) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = l.waiters.Len() > 0
	if l.held {
		close(l.waiters.Remove(l.waiters.Back()).(chan struct{}))
	}
}
