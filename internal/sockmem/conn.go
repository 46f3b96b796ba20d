package sockmem

import (
	"net"
	"syscall"
)

// TrackConn is Track for a connection of package net.
func (l *Limiter) TrackConn(c syscall.Conn) *Socket { return l.trackConn(c, false) }

func (l *Limiter) trackConn(c syscall.Conn, ofGateway bool) *Socket {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil
	}
	return l.track(raw, ofGateway)
}

// WrapListener limits a gateway's connections until they are closed, and gives them Socket's MayPause.
// Those of inner must implement syscall.Conn.
func (l *Limiter) WrapListener(inner net.Listener) net.Listener { return listener{inner, l} }

type listener struct {
	net.Listener
	limiter *Limiter
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	inner := accepted.(socketConn)
	return &conn{inner, l.limiter.trackConn(inner, true)}, nil
}

type socketConn interface {
	net.Conn
	syscall.Conn
}

// conn reports its reads and writes to its Socket.
type conn struct {
	socketConn
	*Socket
}

// Read implements net.Conn.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.socketConn.Read(b)
	c.CountRead(n)
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) {
	c.CountWrite(len(b))
	return c.socketConn.Write(b)
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.Release()
	return c.socketConn.Close()
}
