package transport

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
)

var errCut = errors.New("connection cut by the test")

// cutter dials TCP connections that break after a seeded number of bytes. It sits below TLS and WebSocket, so cuts also fall inside
// handshakes, records and frame headers.
type cutter struct {
	armed atomic.Bool
	cuts  atomic.Int64

	mu  sync.Mutex
	rnd *rand.Rand
}

func (c *cutter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	nc, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil || !c.armed.Load() {
		return nc, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	conn := &cutConn{Conn: nc, cuts: &c.cuts, reset: c.rnd.IntN(3) == 0, readable: math.MaxInt, writable: c.rnd.IntN(512 << 10)}
	switch c.rnd.IntN(5) {
	case 0: // during or soon after the handshakes
		conn.writable = c.rnd.IntN(3 << 10)
	case 1: // responses are lost, so stored messages are sent again
		conn.readable = c.rnd.IntN(5 << 10)
	}
	return conn, nil
}

// cutConn breaks when either direction has used up its bytes.
type cutConn struct {
	net.Conn
	cuts               *atomic.Int64
	reset              bool // end with RST instead of FIN
	readable, writable int
	once               sync.Once
	// A WebSocket's handshake and its frames use different goroutines.
	reading, writing sync.Mutex
}

func (c *cutConn) Read(b []byte) (int, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	if c.readable == 0 {
		return 0, c.cut()
	}
	n, err := c.Conn.Read(b[:min(len(b), c.readable)])
	c.readable -= n
	return n, err
}

func (c *cutConn) Write(b []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	n, err := c.Conn.Write(b[:min(len(b), c.writable)])
	c.writable -= n
	if err == nil && n < len(b) {
		err = c.cut()
	}
	return n, err
}

func (c *cutConn) cut() error {
	c.once.Do(func() {
		c.cuts.Add(1)
		if c.reset {
			_ = c.Conn.(*net.TCPConn).SetLinger(0)
		}
		_ = c.Close()
	})
	return errCut
}
