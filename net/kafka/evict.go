package kafka

// minEvictable is the number of unauthenticated connections at which a full port begins to evict them. A smaller number
// is probably ordinary clients that are logging in.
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

// connSlot is a connection's entry in Server.conns, which counts toward the connection limit.
type connSlot struct{ c *conn }

// Close closes the socket and frees the slot at once.
func (p connSlot) Close() error {
	s := p.c.s
	err := p.c.tcp.Close()
	s.unauthenticated.Remove(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, p.c)
	return err
}
