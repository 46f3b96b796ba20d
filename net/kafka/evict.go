package kafka

// minEvictable is how many connections of a full port must have yet to log in before a new one evicts any. A few are
// ordinary clients in the middle of their login.
const minEvictable = 16

// evictIfFull closes a connection that has not logged in if the next one would otherwise be refused.
func (s *Server) evictIfFull() {
	s.mu.Lock()
	full := len(s.conns) >= s.maxConns
	s.mu.Unlock()
	if full && s.unauthenticated.Len() >= minEvictable {
		s.unauthenticated.Evict()
	}
}

// slot is a connection's place among the server's connections.
type slot struct{ c *conn }

// Close closes the socket and frees the place at once.
func (p slot) Close() error {
	s := p.c.s
	err := p.c.tcp.Close()
	s.unauthenticated.Remove(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, p.c)
	return err
}
