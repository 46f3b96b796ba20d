package kafka

// minEvictableConns is how many unauthenticated connections there must be before a listener at its connection limit
// closes one of them. If there are fewer, they are probably ordinary clients that are logging in.
const minEvictableConns = 16

// evictIfFull makes space for a new connection if the listener is at its connection limit. It closes one connection
// that has not logged in, provided there are at least minEvictableConns of them.
func (s *Server) evictIfFull() {
	s.mu.Lock()
	full := len(s.conns) >= s.maxConns || s.connMemory.Full()
	s.mu.Unlock()
	if full && s.unauthenticatedConns.Len() >= minEvictableConns {
		s.unauthenticatedConns.Evict()
	}
}

// connLimitSlot is a connection's entry in Server.conns, which counts toward the connection limit.
type connLimitSlot struct{ c *conn }

// Close closes the socket and frees the slot at once.
func (p connLimitSlot) Close() error {
	s := p.c.s
	err := p.c.tcp.Close()
	s.unauthenticatedConns.Remove(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, open := s.conns[p.c]; open {
		delete(s.conns, p.c)
		s.connMemory.Add(-1)
	}
	return err
}
