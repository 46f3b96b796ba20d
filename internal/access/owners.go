package access

import (
	"fmt"
	"log/slog"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// UserAllowed reports whether the auth file has a user of that name who may do n.
func (s *Session) UserAllowed(user string, n Need) bool {
	p := s.c.current.Load().byName[user]
	return p != nil && p.allows(n, false)
}

// DenyOwnedID logs that the request op was refused because a Kafka transactional id belongs to another user.
func (s *Session) DenyOwnedID(op, id, owner string) {
	s.c.denied.Add(1)
	if p := s.principal(); s.c.admit(&p.refusals, refusalRate, p.Name) {
		needs := fmt.Sprintf("another transactional id: this one belongs to user %q", owner)
		s.record(slog.LevelWarn, logevent.AuditDenied, "access denied",
			slog.String("op", op), name("group", id), slog.String("needs", needs))
	}
}
