// Package shapedlink puts slow links between the nodes of a cluster, for tests and benchmarks. It is a TCP proxy on
// loopback, so it needs no privileges.
//
// Each direction between two nodes is a [Link]. Bytes wait in a short first-in, first-out queue, leave it at the link's
// rate, and arrive after its delay. While the queue is full the proxy does not read, and so the sender's writes block.
// Nothing is lost, and the sender's TCP sees the round trip of loopback: congestion control is not modelled.
package shapedlink

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
)

// socketBufferBytes replaces buffers that would grow to many megabytes. The kernel doubles it. Much less would stall a
// connection, because a segment on loopback has 64 KiB.
const socketBufferBytes = 128 << 10

// Network has the links between any number of nodes. Its methods are safe for concurrent use.
type Network struct {
	initial Shape
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex
	links     map[direction]*Link
	listenErr error
}

type direction struct{ from, to int }

// New returns a network whose links all start with one shape. The caller must close it.
func New(initial Shape) *Network {
	ctx, cancel := context.WithCancel(context.Background())
	return &Network{initial: initial, ctx: ctx, cancel: cancel, links: map[direction]*Link{}}
}

// Link returns the link that carries what one node sends to another, whichever of them dialed.
func (n *Network) Link(from, to int) *Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	key := direction{from, to}
	if n.links[key] == nil {
		n.links[key] = &Link{shape: n.initial}
	}
	return n.links[key]
}

// Via returns a new address at which node from reaches node to, which listens at addr. If it cannot listen, the address
// is empty and Close returns the reason.
func (n *Network) Via(from, to int, addr string) string {
	config := net.ListenConfig{Control: limitSocketBuffers}
	listener, err := config.Listen(n.ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.listenErr = err
		return ""
	}
	context.AfterFunc(n.ctx, func() { _ = listener.Close() })
	n.running.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			n.running.Go(func() { n.relay(near, addr, direction{from, to}) })
		}
	})
	return listener.Addr().String()
}

// Close ends all connections and waits for their goroutines.
func (n *Network) Close() error {
	n.cancel()
	n.running.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.listenErr
}

// relay connects near to addr, until one direction has ended.
func (n *Network) relay(near net.Conn, addr string, dialed direction) {
	defer near.Close()
	dialer := net.Dialer{Control: limitSocketBuffers}
	far, err := dialer.DialContext(n.ctx, "tcp", addr)
	if err != nil {
		return // the node is down, and its peer dials again
	}
	defer far.Close()

	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	forward := func(link *Link, src, dst net.Conn) {
		s := newStream(link)
		n.running.Go(func() { s.receive(ctx, src) })
		n.running.Go(func() {
			s.deliver(ctx, dst)
			cancel()
		})
	}
	forward(n.Link(dialed.from, dialed.to), near, far)
	forward(n.Link(dialed.to, dialed.from), far, near)
	<-ctx.Done()
}

func limitSocketBuffers(_, _ string, raw syscall.RawConn) error {
	var receiveErr, sendErr error
	err := raw.Control(func(fd uintptr) {
		receiveErr = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, socketBufferBytes)
		sendErr = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_SNDBUF, socketBufferBytes)
	})
	return errors.Join(err, receiveErr, sendErr)
}
