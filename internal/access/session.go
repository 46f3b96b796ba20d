package access

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Session is an authenticated client. It always applies the current rules, and is safe for concurrent use.
type Session struct {
	c     *Controller
	from  Origin
	name  string
	fixed bool
	link  bool
	bound atomic.Pointer[binding]
	ended atomic.Bool // the revocation is logged
}

// binding is a credential with its user in one generation of the rules. principal is nil if it is revoked.
type binding struct {
	rules      *snapshot
	principal  *principal
	credential Credential
	key        string       // see LoginKey
	newest     *newestToken // nil without a JWT
}

// nobody stands in for the user of a revoked token.
var nobody = &principal{new(User), new(account)}

func (s *Session) principal() *principal {
	if s.fixed {
		return s.c.unlisted
	}
	if s.link {
		return s.c.link.principal
	}
	b := s.bound.Load()
	if rules := s.c.current.Load(); b.rules != rules {
		next := *b
		next.rules, next.principal = rules, rules.byEntry[b.credential.Entry]
		if next.principal != nil && next.principal.Name != s.name { // the audit log would name the wrong user
			next.principal = nil
		}
		s.bound.CompareAndSwap(b, &next) // it must not undo a renewal
		b = &next
	}
	if b.principal == nil {
		return nobody
	}
	return b.principal
}

// User returns the user's name.
func (s *Session) User() string { return s.name }

// Fixed reports whether the session has full rights and no quota permanently, so that a listener may skip its checks.
func (s *Session) Fixed() bool { return s.fixed }

// Revoked reports whether the credential no longer belongs to the user. The listener must then close the connection.
func (s *Session) Revoked() bool {
	if s.principal() != nobody {
		return false
	}
	if !s.ended.Swap(true) {
		s.logRevoked()
	}
	return true
}

// Allowed reports whether the user may do n. It logs nothing, so it suits filtering a list.
func (s *Session) Allowed(n Need) bool { return s.principal().allows(n, s.ownsTemporary(n)) }

// Check returns nil if the user may do n, and otherwise Deny(op, n).
func (s *Session) Check(op string, n Need) error {
	if s.Allowed(n) {
		return nil
	}
	return s.Deny(op, n)
}

// Deny logs that the request op was refused for lack of n, and returns the error for the client. It wraps protocol.CodeAccessDenied.
func (s *Session) Deny(op string, n Need) error {
	return s.deny(op, n, fmt.Sprintf("topic %.64q", n.Topic))
}

// DenyByID is Deny for a request that gave only a topic id. The error does not reveal the name of a topic that the user cannot look up.
func (s *Session) DenyByID(op string, n Need) error {
	if s.Allowed(Need{Action: Describe, Topic: n.Topic}) {
		return s.Deny(op, n)
	}
	return s.deny(op, n, "this topic")
}

func (s *Session) deny(op string, n Need, topic string) error {
	s.c.denied.Add(1)
	p := s.principal()
	s.logDenied(p, op, n)
	grant, advice := p.lacks(n, topic), ""
	if strings.HasPrefix(grant, groupsGrant) {
		advice = p.groupsAdvice(n.Group)
	}
	return denial(fmt.Sprintf("user %q needs %s in the broker's auth_file%s", s.name, grant, advice))
}

type denial string

func (d denial) Error() string { return string(d) }
func (denial) Unwrap() error   { return protocol.CodeAccessDenied }

// AdmitPublish charges n bytes to the user's publish quota and returns 0. If the quota is used up, it charges nothing and returns how long
// that will last. One request may overdraw the quota, so a message of any size passes eventually.
func (s *Session) AdmitPublish(n int) (wait time.Duration) {
	p := s.principal()
	if p.PublishRate == 0 {
		return 0
	}
	now := s.c.now()
	if wait = p.published.wait(now, quotaBurst); wait > 0 {
		s.c.throttled.Add(1)
		p.publishWaits.Add(1)
		s.logThrottled(p)
		return wait
	}
	p.published.charge(now, cost(n, p.PublishRate))
	return 0
}

// ChargeConsume charges n bytes that were sent to the user's consume quota.
func (s *Session) ChargeConsume(n int) {
	if p := s.principal(); p.ConsumeRate != 0 {
		p.consumed.charge(s.c.now(), cost(n, p.ConsumeRate))
	}
}

// ConsumeDelay returns how long the user must wait for more messages, 0 within the quota. It counts each wait.
func (s *Session) ConsumeDelay() time.Duration {
	p := s.principal()
	if p.ConsumeRate == 0 {
		return 0
	}
	wait := p.consumed.wait(s.c.now(), quotaBurst)
	if wait > 0 {
		p.consumeWaits.Add(1)
	}
	return wait
}
