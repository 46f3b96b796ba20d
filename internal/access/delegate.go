package access

// Identity stands for a session on another node of the cluster. It works like the token, so it may be accepted only
// from an authenticated node.
type Identity struct {
	Digest Digest
	// Addr is the client's host:port.
	Addr string
}

// Identity returns what another node needs to act for the session's client.
func (s *Session) Identity() Identity { return Identity{s.digest, s.from.Addr} }

// Resume returns a session for a client that another node has authenticated. This node's rules decide its rights.
func (c *Controller) Resume(id Identity, transport string) (*Session, bool) {
	return c.session(id.Digest, Origin{Addr: id.Addr, Transport: transport})
}
