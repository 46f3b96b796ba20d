package tlsio

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
)

// Conn is a TLS connection after its handshake. One goroutine at a time may read it; the other methods are safe for
// concurrent use. As with tls.Conn, a read can be repeated after a timeout, but a write cannot.
type Conn struct {
	net.Conn // the socket
	session  Session
	socket   socket

	writing  sync.Mutex
	writeErr error
}

// Client performs the client's handshake on nc. If that fails, the caller closes nc.
func Client(ctx context.Context, nc net.Conn, config *tls.Config) (*Conn, error) {
	return handshake(ctx, tls.Client, nc, nc, config, nil)
}

// Server performs the server's handshake on nc, from which the caller has already read the bytes in first. If the
// handshake fails, the caller closes nc.
func Server(nc net.Conn, config *tls.Config, first []byte) (*Conn, error) {
	return ServerVia(nc, nc, config, first)
}

// ServerVia is Server with a wrapper of nc that carries the handshake, and is not used afterward.
func ServerVia(nc, via net.Conn, config *tls.Config, first []byte) (*Conn, error) {
	return handshake(context.Background(), tls.Server, nc, via, config, first)
}

type side func(net.Conn, *tls.Config) *tls.Conn

func handshake(ctx context.Context, as side, nc, via net.Conn, config *tls.Config, first []byte) (*Conn, error) {
	c := &Conn{Conn: nc}
	c.socket.init(nc)
	s := &c.session
	s.wire = wire{Conn: via, in: first, source: via}
	s.tls = as(&s.wire, config)
	if err := s.tls.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	s.wire.established, s.wire.Conn, s.wire.source = true, nc, &c.socket
	return c, nil
}

// NetConn returns the socket.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// ConnectionState describes the handshake.
func (c *Conn) ConnectionState() tls.ConnectionState { return c.session.tls.ConnectionState() }

// ReadThrough makes the reads that may wait go through r, which reads the same socket. Call it before the first Read.
func (c *Conn) ReadThrough(r io.Reader) { c.socket.reader = r }

// Read waits for one record, and adds those that have arrived with it.
func (c *Conn) Read(b []byte) (int, error) {
	s := &c.session
	if s.readErr != nil {
		return 0, s.readErr
	}
	n, err := s.tls.Read(b)
	if err == nil {
		c.socket.noWait = true
		more, _ := s.Open(b[n:]) // the next Read returns the error
		c.socket.noWait = false
		n += more
	} else if n > 0 && errors.Is(err, errNoInput) {
		err = nil
	}
	if s.wire.waiting.Load() && c.writing.TryLock() {
		_, _ = s.Flush(c.socket.writeNow) // the next write sends the rest, or meets the error
		c.writing.Unlock()
	}
	return n, err
}

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.WriteBuffers(&net.Buffers{b})
	return int(n), err
}

// WriteBuffers sends what TryWrite has left, and then consumes list, with one system call for each SealBytes.
func (c *Conn) WriteBuffers(list *net.Buffers) (written int64, err error) {
	written, left, err := c.write(*list)
	*list = (*list)[len(*list)-left:]
	return written, err
}

// write also returns the number of pieces that it has not used up.
func (c *Conn) write(list [][]byte) (written int64, left int, err error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	for sealed := 0; c.writeErr == nil; sealed, list, c.writeErr = c.session.Seal(list) {
		if done, err := c.session.Flush(c.Conn.Write); !done {
			c.writeErr = cmp.Or(err, io.ErrShortWrite)
			break
		}
		if written += int64(sealed); len(list) == 0 {
			break
		}
	}
	return written, len(list), c.writeErr
}

// TryWrite is Write without waiting for the socket. It returns how much of b it has encrypted, which must not be
// written again. Unless it reports done, a Write or WriteBuffers of the rest must follow, even if that is empty.
func (c *Conn) TryWrite(b []byte) (n int, done bool, err error) {
	if !c.writing.TryLock() {
		return 0, false, nil
	}
	defer c.writing.Unlock()
	if c.writeErr != nil || c.session.Unsent() {
		return 0, false, c.writeErr
	}
	n, _, c.writeErr = c.session.Seal([][]byte{b})
	if c.writeErr == nil {
		done, c.writeErr = c.session.Flush(c.socket.writeNow)
	}
	return n, done && n == len(b), c.writeErr
}

// Close closes the socket, after close_notify if that can be sent without waiting.
func (c *Conn) Close() error {
	if c.writing.TryLock() {
		c.session.SealClose()
		_, _ = c.session.Flush(c.socket.writeNow)
		c.writeErr = net.ErrClosed
		c.writing.Unlock()
	}
	return c.Conn.Close()
}

// WriteTo is list.WriteTo(w), with the records gathered if w is a Conn.
func WriteTo(w io.Writer, list *net.Buffers) (int64, error) {
	if c, ok := w.(*Conn); ok {
		return c.WriteBuffers(list)
	}
	return list.WriteTo(w)
}
