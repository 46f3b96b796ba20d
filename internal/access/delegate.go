package access

// Identity stands for a session on another node of the cluster. It works like the token, so it may be accepted only
// from an authenticated node.
type Identity struct {
	// Digest is that of a static token. For other logins it is zero.
	Digest Digest
	// Login is zero for a static token.
	Login Credential `json:",omitzero"`
	// Addr is the client's host:port.
	Addr string
}

// Identity returns what another node needs to act for the session's client.
func (s *Session) Identity() Identity {
	proved := s.bound.Load().credential
	if proved.Kind == KindToken {
		return Identity{Digest: proved.Digest, Addr: s.from.Addr}
	}
	return Identity{Login: proved, Addr: s.from.Addr}
}

// Resume returns a session for one request of a client that another node has authenticated. That node has checked the
// expiry. This node's rules decide the client's rights.
func (c *Controller) Resume(id Identity, transport string) (*Session, bool) {
	from := Origin{Addr: id.Addr, Transport: transport}
	var s *Session
	if id.Login.Kind == KindToken {
		s = c.tokenSession(id.Digest, from)
	} else {
		s = c.bind(c.current.Load(), id.Login, from)
	}
	if s == nil {
		c.logUnknownToken(from)
	}
	return s, s != nil
}
