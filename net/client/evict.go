package client

import (
	"io"
	"time"
)

const (
	// minConnsBeforeEviction is how many unauthenticated connections a full port must have before a new one evicts any.
	// A few are ordinary clients in the middle of their handshake.
	minConnsBeforeEviction = 16
	// evictionWait bounds the wait for an evicted connection to close and free its slot.
	evictionWait = time.Second
)

// evictUnauthenticated closes a connection that has not authenticated, to make space for a new one. It reports whether
// it has taken a slot for the new connection.
func (s *Server) evictUnauthenticated() bool {
	if s.limit.unauthenticated.Len() < minConnsBeforeEviction || !s.limit.unauthenticated.Evict() {
		return false
	}
	timeout := time.NewTimer(evictionWait)
	defer timeout.Stop()
	for !s.takeSlot() {
		select {
		case <-s.limit.slotFreed:
		case <-timeout.C:
			return s.takeSlot()
		}
	}
	return true
}

// evictionHandle returns c's entry in connLimit.unauthenticated. For a WebSocket that is the client's socket, which was
// added before its handshake.
func (c *conn) evictionHandle() io.Closer {
	if c.wsSocket != nil {
		return c.wsSocket
	}
	return loopCloser{c}
}

// loopCloser asks a connection's event loop to close it.
type loopCloser struct{ c *conn }

// Close implements io.Closer. Any goroutine.
func (l loopCloser) Close() error {
	l.c.evicted.Store(true)
	l.c.postToLoop()
	return nil
}
