package link

import (
	"context"
	"sync"
	"time"
)

// poolSize is how many calls of CallPooled may be in flight, each on a connection of its own.
const poolSize = 8

// connPool holds the connections for calls. Each serves one call at a time, and is closed after IdleTimeout without
// use.
type connPool struct {
	ctx       context.Context // the Link's
	permits   chan struct{}   // has an element for each call in flight
	closeOnce sync.Once

	mu   sync.Mutex
	idle []idleConn // the most recently used is last
}

type idleConn struct {
	conn   *Conn
	expiry *time.Timer // closes conn
}

// acquire waits until another call may be in flight. It returns an idle connection, or nil if the caller has to open
// one.
func (p *connPool) acquire(ctx context.Context) (*Conn, error) {
	if p.ctx.Err() != nil {
		return nil, ErrClosed
	}
	select {
	case p.permits <- struct{}{}:
		return p.popIdle(), nil
	case <-ctx.Done():
	}
	if p.ctx.Err() != nil {
		return nil, ErrClosed
	}
	return nil, ctx.Err()
}

// popIdle returns an open connection, or nil.
func (p *connPool) popIdle() *Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 {
		last := p.idle[len(p.idle)-1]
		p.idle = p.idle[:len(p.idle)-1]
		if last.expiry.Stop() {
			return last.conn
		}
	}
	return nil
}

// release ends a call that acquire admitted, and keeps its connection for reuse. conn is nil if the connection was
// closed.
func (p *connPool) release(conn *Conn) {
	if conn != nil {
		p.mu.Lock()
		p.idle = append(p.idle, idleConn{conn, time.AfterFunc(IdleTimeout, conn.Close)})
		p.mu.Unlock()
	}
	<-p.permits
}

// closeIdle closes the connections that are not in use.
func (p *connPool) closeIdle() {
	for conn := p.popIdle(); conn != nil; conn = p.popIdle() {
		conn.Close()
	}
}

// close waits for the calls in flight, which end with the Link, and closes all connections.
func (p *connPool) close() {
	p.closeOnce.Do(func() {
		for range cap(p.permits) {
			p.permits <- struct{}{}
		}
		p.closeIdle()
	})
}
