package load

import (
	"context"
	"net"
	"sync"
	"time"
)

// A delayed connection holds up to delayedReads reads of up to delayedReadBytes.
const (
	delayedReads     = 1024
	delayedReadBytes = 256 << 10
)

// DialFunc opens a connection, like net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Dial returns a dialer whose connections have a longer round trip, because all that they receive is held back for that
// long. The delay is above TCP, so it tests a protocol's pipelining but not its socket buffers.
func Dial(roundTrip time.Duration) DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		near, far := net.Pipe()
		go forward(conn, far, roundTrip)
		return &delayedConn{Conn: conn, reads: near}, nil
	}
}

type delayedRead struct {
	due  time.Time
	size int
	buf  [delayedReadBytes]byte
}

var readPool = sync.Pool{New: func() any { return new(delayedRead) }}

// forward copies with a delay until from ends, and then closes to.
func forward(from, to net.Conn, delay time.Duration) {
	queue := make(chan *delayedRead, delayedReads)
	go receive(from, queue, delay)
	release(queue, to)
}

func receive(conn net.Conn, queue chan<- *delayedRead, delay time.Duration) {
	defer close(queue)
	for {
		r := readPool.Get().(*delayedRead)
		n, err := conn.Read(r.buf[:])
		if err != nil {
			return
		}
		r.size, r.due = n, time.Now().Add(delay)
		queue <- r
	}
}

func release(queue <-chan *delayedRead, to net.Conn) {
	defer to.Close()
	for r := range queue {
		time.Sleep(time.Until(r.due))
		_, _ = to.Write(r.buf[:r.size]) // after Close, this discards the rest, so that receive can end
		readPool.Put(r)
	}
}

// delayedConn writes to the socket and reads from a pipe.
type delayedConn struct {
	net.Conn
	reads net.Conn
}

func (c *delayedConn) Read(b []byte) (int, error)        { return c.reads.Read(b) }
func (c *delayedConn) SetReadDeadline(t time.Time) error { return c.reads.SetReadDeadline(t) }

func (c *delayedConn) SetDeadline(t time.Time) error {
	if err := c.reads.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *delayedConn) Close() error {
	_ = c.reads.Close() // closing a pipe cannot fail
	return c.Conn.Close()
}
