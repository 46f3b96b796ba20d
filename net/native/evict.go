package native

import (
	"io"
	"time"
)

const (
	// minConnsBeforeEviction is how many unauthenticated connections a full port must have before a new one evicts any.
	// A few are ordinary clients in the middle of their handshake.
	minConnsBeforeEviction = 16
	// evictionCloseTimeout bounds the wait for an evicted connection to close and free its slot.
	evictionCloseTimeout = time.Second
)

// evictForNewConn closes a watcher or else a connection that has not authenticated, to make space for a new one. It
// reports whether it has taken a slot for the new connection.
func (s *Server) evictForNewConn() bool {
	unauthenticated := &s.connLimit.unauthenticatedConns
	if !s.watchers.evictOne() && (unauthenticated.Len() < minConnsBeforeEviction || !unauthenticated.Evict()) {
		return false
	}
	timeout := time.NewTimer(evictionCloseTimeout)
	defer timeout.Stop()
	for !s.tryTakeConnSlot() {
		select {
		case <-s.connLimit.slotFreed:
		case <-timeout.C:
			return s.tryTakeConnSlot()
		}
	}
	return true
}

// evictionHandle returns c's entry in connLimit.unauthenticatedConns. For a WebSocket that is the client's socket,
// which was added before its handshake.
func (c *conn) evictionHandle() io.Closer {
	if c.wsSocket != nil {
		return c.wsSocket
	}
	return evictionCloser{c}
}

// evictionCloser asks a connection's event loop to close it.
type evictionCloser struct{ c *conn }

// Close implements io.Closer. Any goroutine.
func (l evictionCloser) Close() error {
	l.c.evicted.Store(true)
	l.c.postToLoop()
	return nil
}
