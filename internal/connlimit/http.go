package connlimit

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// writeTimeout is how long a peer may take to read writePiece bytes. A limit on the whole response would cut off
	// long polls and profiles.
	writeTimeout = 30 * time.Second
	writePiece   = 64 << 10
)

// Listener bounds the connections of an HTTP server, and closes those that stop reading. At the limit, a new connection
// evicts one that no handler has protected; see Protect.
type Listener struct {
	net.Listener
	limit        int64
	writeTimeout time.Duration
	open         atomic.Int64
	evictable    Evictable
}

// NewListener limits inner to limit connections, plus the one that is being accepted. It includes KeepAccepting.
func NewListener(inner net.Listener, limit int) *Listener {
	return &Listener{Listener: KeepAccepting(inner), limit: int64(limit), writeTimeout: writeTimeout}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		inner, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.open.Load() >= l.limit && !l.evictable.Evict() && l.open.Load() >= l.limit {
			_ = inner.Close() // every connection is protected
			continue
		}
		c := &conn{Conn: inner, listener: l, source: sourceOf(inner.RemoteAddr().String()), opened: time.Now()}
		l.open.Add(1)
		c.protect(0)
		return c, nil
	}
}

type conn struct {
	net.Conn
	listener *Listener
	source   netip.Prefix
	opened   time.Time

	mu          sync.Mutex
	closed      bool
	protections int
}

// protect changes the number of protections, and keeps the connection evictable while it has none.
func (c *conn) protect(change int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.protections += change
	if c.protections > 0 || c.closed {
		c.listener.evictable.Remove(c)
	} else {
		c.listener.evictable.add(c, c.source, c.opened)
	}
}

// SetWaiting is Evictable.SetWaiting for this connection.
func (c *conn) SetWaiting(waiting bool) { c.listener.evictable.SetWaiting(c, waiting) }

// SyscallConn implements syscall.Conn, if the inner listener's connections do.
func (c *conn) SyscallConn() (syscall.RawConn, error) {
	if socket, ok := c.Conn.(syscall.Conn); ok {
		return socket.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		var n int
		n, err = c.writeWithTimeout(b[written:min(len(b), written+writePiece)])
		written += n
	}
	return written, err
}

// pausable is a connection that can exempt its peer from the write timeout.
type pausable interface{ MayPause(idle time.Duration) bool }

func (c *conn) writeWithTimeout(b []byte) (int, error) {
	written := 0
	for idle := c.listener.writeTimeout; ; idle += c.listener.writeTimeout {
		_ = c.SetWriteDeadline(time.Now().Add(c.listener.writeTimeout)) // a closed connection fails the write
		n, err := c.Conn.Write(b[written:])
		written += n
		inner, ok := c.Conn.(pausable)
		if !ok || !errors.Is(err, os.ErrDeadlineExceeded) || !inner.MayPause(idle) {
			return written, err
		}
	}
}

// Close implements net.Conn.
func (c *conn) Close() error {
	err := c.Conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.closed = true
		c.listener.evictable.Remove(c)
		c.listener.open.Add(-1)
	}
	return err
}

type connKey struct{}

// ConnContext is for http.Server.ConnContext. Protect needs it.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	for {
		layer, ok := c.(interface{ NetConn() net.Conn }) // such as TLS
		if !ok {
			return context.WithValue(ctx, connKey{}, c)
		}
		c = layer.NetConn()
	}
}

// Protect exempts a request's connection from eviction until release is called. The caller must protect fewer
// connections at a time than the Listener's limit, or new ones are refused.
func Protect(ctx context.Context) (release func()) {
	c, ok := ctx.Value(connKey{}).(*conn)
	if !ok {
		return func() {}
	}
	c.protect(1)
	return func() { c.protect(-1) }
}
