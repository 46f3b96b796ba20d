package load

import (
	"context"
	"net"
	"time"
)

// A delayed connection holds up to delayedReads reads of up to delayedReadBytes.
const (
	delayedReads     = 1024
	delayedReadBytes = 256 << 10
)

// Dial returns a dialer whose connections have a longer round trip, because all that they receive is held back for that
// long. The delay is above TCP, so it tests a protocol's pipelining but not its socket buffers.
func Dial(roundTrip time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		near, far := net.Pipe()
		queue := make(chan delayedRead, delayedReads)
		go receive(conn, queue, roundTrip)
		go release(queue, far)
		return &delayedConn{Conn: conn, reads: near}, nil
	}
}

type delayedRead struct {
	data []byte
	due  time.Time
}

func receive(conn net.Conn, queue chan<- delayedRead, delay time.Duration) {
	defer close(queue)
	for buf := make([]byte, delayedReadBytes); ; {
		n, err := conn.Read(buf)
		if err != nil {
			return
		}
		queue <- delayedRead{append([]byte(nil), buf[:n]...), time.Now().Add(delay)}
	}
}

func release(queue <-chan delayedRead, to net.Conn) {
	defer to.Close()
	for r := range queue {
		time.Sleep(time.Until(r.due))
		_, _ = to.Write(r.data) // after Close, this discards the rest, so that receive can end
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
