package client

import (
	"bytes"
	"context"
	"net"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// simulated is the network of the test that runs under simulate, or nil.
var simulated *pipeNetwork

// simulate runs a test on a simulated clock, which advances only while every goroutine is blocked. The test's fake
// brokers and the clients from dialFake use in-memory connections. The test cannot be parallel.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Chdir(".") // panics in a parallel test
	simulated = new(pipeNetwork)
	defer func() { simulated = nil }()
	// The client pools channels, which must not enter or leave a synctest bubble.
	emptyPools()
	defer emptyPools()
	defer func(epoch time.Time) { balanceClockStart = epoch }(balanceClockStart)
	synctest.Test(t, func(t *testing.T) {
		balanceClockStart = time.Now().Add(-time.Second)
		test(t)
	})
}

// emptyPools empties every sync.Pool, which takes two collections.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

func testListen() (net.Listener, error) {
	if simulated != nil {
		return simulated.listen(), nil
	}
	return net.Listen("tcp", "127.0.0.1:0")
}

// testDialer connects a client to the listeners from testListen.
func testDialer() Option {
	if simulated != nil {
		return WithDialer(simulated.dial)
	}
	return WithDialer(nil)
}

// pipeNetwork is an in-memory network.
type pipeNetwork struct {
	lastPort  int
	listeners sync.Map // address to *pipeListener
}

func (n *pipeNetwork) listen() net.Listener {
	n.lastPort++
	l := &pipeListener{addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: n.lastPort}, conns: make(chan net.Conn)}
	l.open, l.close = context.WithCancel(context.Background())
	n.listeners.Store(l.addr.String(), l)
	return l
}

func (n *pipeNetwork) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	found, _ := n.listeners.Load(addr)
	l, ok := found.(*pipeListener)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	client, near := net.Pipe()
	server, far := net.Pipe()
	select {
	case l.conns <- server:
		go relay(far, near)
		go relay(near, far)
		return client, nil
	case <-l.open.Done():
		return nil, syscall.ECONNREFUSED
	}
}

// relay copies from src to dst and then closes dst. It buffers like a socket, because net.Pipe does not.
func relay(dst, src net.Conn) {
	chunks := make(chan []byte, 1024)
	defer close(chunks)
	go func() {
		defer dst.Close()
		for chunk := range chunks {
			_, _ = dst.Write(chunk) // if dst is closed, the opposite relay closes src
		}
	}()
	for buf := make([]byte, 32<<10); ; {
		n, err := src.Read(buf)
		if err != nil {
			return
		}
		if n > 0 {
			chunks <- bytes.Clone(buf[:n])
		}
	}
}

type pipeListener struct {
	addr  net.Addr
	conns chan net.Conn
	open  context.Context
	close context.CancelFunc
}

func (l *pipeListener) Addr() net.Addr { return l.addr }

func (l *pipeListener) Close() error {
	l.close()
	return nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}
