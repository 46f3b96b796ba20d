package client

import (
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// stuckReporter is a Handler that can tell when it will not respond to the requests that it holds: it has stopped
// serving, and a shard hangs in a write. f must not block.
type stuckReporter interface{ OnRequestsStuck(f func()) }

// publishMark tells other goroutines whether a connection waits for the response to a publish.
type publishMark struct {
	end    uint64 // 1 + the request number of the latest publish; of the loop
	shared atomic.Uint64
}

func (m *publishMark) note(req uint64) { m.end = req + 1 }

// share is called once for each read, before the loop lends its thread to a write that may hang.
func (m *publishMark) share() { m.shared.Store(m.end) }

// waiting reports whether a publish is among the requests from head on.
func (m *publishMark) waiting(head uint64) bool { return head < m.shared.Load() }

// disconnectPublishers ends the connections that wait for a publish, so that their clients retry on the next leader.
// They get no response: the outcome is unknown, and the engine still responds if its write returns.
func (s *Server) disconnectPublishers() {
	s.disconnect(func(c *conn) bool { return c.publishes.waiting(c.answers.head) })
}

// DisconnectAll ends every connection without a response, so that the clients of a stalled node look for another one.
// Any goroutine.
func (s *Server) DisconnectAll() { s.disconnect(func(*conn) bool { return true }) }

// disconnect ends the connections that match, which is called under c.mu. Their event loop may be the thread that
// hangs, so the sockets are shut down here, and the loop closes them when it can.
func (s *Server) disconnect(match func(c *conn) bool) {
	for _, c := range s.roster.list() {
		c.mu.Lock() // keeps fd open
		ends := !c.closed && match(c)
		if ends {
			_ = unix.Shutdown(c.fd, unix.SHUT_RDWR) // fails only if the client has gone
		}
		c.mu.Unlock()
		if ends {
			_ = loopCloser{c}.Close()
		}
	}
}
