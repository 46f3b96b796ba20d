package client

import (
	"io"
	"time"
)

const (
	// minEvictable is how many unauthenticated connections a full port must have before a new one evicts any. A few are
	// ordinary clients in the middle of their handshake.
	minEvictable = 16
	// evictionWait bounds the wait for an evicted connection's descriptors.
	evictionWait = time.Second
)

// evictUnauthenticated closes a connection that has not authenticated, and reports whether its slot was then taken for
// a new one.
func (s *Server) evictUnauthenticated() bool {
	if s.limit.unauthenticated.Len() < minEvictable || !s.limit.unauthenticated.Evict() {
		return false
	}
	timeout := time.NewTimer(evictionWait)
	defer timeout.Stop()
	for !s.takeSlot() {
		select {
		case <-s.limit.freed:
		case <-timeout.C:
			return s.takeSlot()
		}
	}
	return true
}

// evictor returns what stands for c among the unauthenticated connections. Behind relays that is the client's socket,
// which was added before its handshake.
func (c *conn) evictor() io.Closer {
	if c.outer != nil {
		return c.outer
	}
	return loopCloser{c}
}

// loopCloser has a connection's event loop close it.
type loopCloser struct{ c *conn }

// Close implements io.Closer. Any goroutine.
func (l loopCloser) Close() error {
	l.c.evicted.Store(true)
	l.c.later()
	return nil
}
