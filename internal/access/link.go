package access

import (
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// LinkUser is the user of Options.LinkDigests. It has no grants.
const LinkUser = "(home_token_file)"

// linkTokens are the tokens by which the replica groups of one Kafka cluster know each other.
type linkTokens struct {
	digests   atomic.Pointer[[]Digest]
	principal *principal
}

func newLinkTokens(digests []Digest) *linkTokens {
	l := &linkTokens{principal: &principal{&User{Name: LinkUser}, new(account)}}
	l.digests.Store(&digests)
	return l
}

func (l *linkTokens) has(token Digest) bool { return slices.Contains(*l.digests.Load(), token) }

// SetLinkDigests replaces Options.LinkDigests, also for the sessions that exist.
func (c *Controller) SetLinkDigests(digests []Digest) { c.link.digests.Store(&digests) }

// IsClientToken reports whether a token has full rights or is in the current rules.
func (c *Controller) IsClientToken(token Digest) bool {
	rules := c.current.Load()
	return c.static[token] || (rules != nil && rules.byEntry[Entry{KindToken, token}] != nil)
}

// IsLink reports whether the client counts as another replica group of the Kafka cluster, and so may speak for any
// user. No grant gives that right. Only a broker that asks for no token at all gives it to everybody.
func (s *Session) IsLink() bool {
	if s.link {
		return s.c.link.has(s.bound.Load().credential.Digest)
	}
	return !s.c.required && len(*s.c.link.digests.Load()) == 0
}

// DenyLink is Deny for a request that needs IsLink.
func (s *Session) DenyLink(op string) error {
	const needs = "the token in the broker's home_token_file"
	s.c.denied.Add(1)
	if p := s.principal(); s.c.admit(&p.refusals, refusalRate, p.Name) {
		s.record(slog.LevelWarn, logevent.AuditDenied, "access denied", slog.String("op", op), slog.String("needs", needs))
	}
	return denial("only a replica group may send this request, with " + needs)
}
