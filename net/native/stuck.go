package native

import (
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// stuckRequestNotifier is a Handler that calls f when it cannot respond to the requests that it holds, because it has
// stopped serving while a shard hangs in a write. f must not block.
type stuckRequestNotifier interface{ OnRequestsStuck(f func()) }

// lastPublishMarker lets other goroutines see whether a connection waits for the response to a publish.
type lastPublishMarker struct {
	requestAfterPublish       uint64 // 1 + the request number of the latest publish; owned by the loop
	sharedRequestAfterPublish atomic.Uint64
}

func (m *lastPublishMarker) record(req uint64) { m.requestAfterPublish = req + 1 }

// shareWithGoroutines makes requestAfterPublish visible to other goroutines. It is called once for each read, before
// the loop runs a disk write inline that may hang.
func (m *lastPublishMarker) shareWithGoroutines() {
	m.sharedRequestAfterPublish.Store(m.requestAfterPublish)
}

// awaitsResponse reports whether a publish is among the requests from head on.
func (m *lastPublishMarker) awaitsResponse(head uint64) bool {
	return head < m.sharedRequestAfterPublish.Load()
}

// disconnectPublishers ends the connections that wait for a publish, so that their clients retry on the next leader.
// They get no error response, because the outcome is unknown and the engine still completes the requests if its write
// returns.
func (s *Server) disconnectPublishers() {
	s.disconnect(func(c *conn) bool { return c.lastPublish.awaitsResponse(c.responses.nextRequestToAnswer) })
}

// DisconnectAll ends every connection without a response, so that the clients of a stalled node look for another one.
// Any goroutine.
func (s *Server) DisconnectAll() { s.disconnect(func(*conn) bool { return true }) }

// disconnect ends the connections for which match, called under c.mu, returns true. Their event loop may be the thread
// that hangs, so the sockets are shut down here, and the loop closes them when it can.
func (s *Server) disconnect(match func(c *conn) bool) {
	for _, c := range s.registry.list() {
		c.mu.Lock() // keeps fd open
		ends := !c.closed && match(c)
		if ends {
			_ = unix.Shutdown(c.fd, unix.SHUT_RDWR) // fails only if the client has gone
		}
		c.mu.Unlock()
		if ends {
			_ = evictionCloser{c}.Close()
		}
	}
}
