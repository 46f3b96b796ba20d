package access

import "github.com/mortarmq/mortarmq/internal/logevent"

// HasGrants reports whether the user has a grant on any topic.
func (s *Session) HasGrants() bool {
	p := s.principal()
	return len(p.Publish)+len(p.Consume)+len(p.Admin) > 0
}

// Monitors reports whether the user has the monitor grant.
func (s *Session) Monitors() bool { return s.principal().Monitor }

// Refused logs a request that was refused before its sender was authenticated.
func (c *Controller) Refused(from Origin, reason string) {
	if c.admit(&c.authFails, refusalRate, "") {
		c.log.Warn("request refused", logevent.AuditRefused.Attr(), "remote", from.Addr, "transport", from.Transport, "reason", reason)
	}
}
