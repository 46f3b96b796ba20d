package access

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
)

// Kind is a way to log in.
type Kind string

// The kinds. A static token has the zero value.
const (
	KindToken       Kind = ""
	KindOIDC        Kind = "oidc"
	KindCertificate Kind = "certificate"
	KindSCRAM       Kind = "scram"
)

// Entry identifies one of a user's logins in the auth file, equally on every node. The kind is part of it, so no token
// can hash to an entry of another kind.
type Entry struct {
	Kind   Kind
	Digest Digest
}

// digestOfJSON hashes values whose JSON is canonical and cannot fail.
func digestOfJSON(values ...any) Digest {
	text, _ := json.Marshal(values)
	return sha256.Sum256(text)
}

// Credential is what a client has proved. A reload that removes its entry revokes it.
type Credential struct {
	Entry
	// Subject is a JWT's claim sub, or the name in a certificate.
	Subject string
	// Expires is zero unless the credential is a JWT.
	Expires time.Time `json:",omitzero"`
}

// RenewalGrace is how long the connection of a client that renews its token stays open after the token has expired.
// It gets no messages meanwhile, but can finish those that it has.
const RenewalGrace = 10 * time.Minute

// RecentlyExpired reports whether a login was refused for a token that expired less than RenewalGrace ago. Clients
// present such tokens while their issuer is down.
func RecentlyExpired(err error) bool {
	expired, ok := errors.AsType[issuer.ExpiredError](err)
	return ok && expired.Ago < RenewalGrace
}

var errOtherUser = errors.New("the new token belongs to another user: connect again to change users")

// Lifetime returns the time until the session's token expires, which is negative afterward.
func (s *Session) Lifetime() (left time.Duration, expires bool) {
	at := s.bound.Load().credential.Expires
	if at.IsZero() {
		return 0, false
	}
	return at.Sub(s.c.wallClock()), true
}

// Expired reports whether the session's token has expired. Grants do not depend on that: a listener must refuse the
// client's requests itself, and call LogExpired.
func (s *Session) Expired() bool {
	left, expires := s.Lifetime()
	return expires && left <= 0
}

// Renew gives the session the credential of a later login by the same user.
func (s *Session) Renew(later *Session) error {
	if later.name != s.name {
		s.c.logRefusedLogin(s.from, later.bound.Load().credential, errOtherUser)
		return errOtherUser
	}
	s.bound.Store(later.bound.Load())
	s.c.oidc.renewed.Add(1)
	return nil
}

// LoginKey is equal for sessions that may share state, such as receipts: those of one static token, or of one subject's
// successive JWTs.
func (s *Session) LoginKey() string { return s.bound.Load().key }

// keyedLogin is a login with its LoginKey.
type keyedLogin struct {
	entry        Entry
	subject, key string
}

// loginKey must be equal on all nodes, because receipts depend on it.
func (p *principal) loginKey(c Credential) string {
	if last := p.lastLogin.Load(); last != nil && last.entry == c.Entry && last.subject == c.Subject {
		return last.key
	}
	login := &keyedLogin{entry: c.Entry, subject: c.Subject}
	digest := digestOfJSON(p.Name, c.Kind, login.entry.Digest[:], c.Subject)
	login.key = hex.EncodeToString(digest[:])
	p.lastLogin.Store(login)
	return login.key
}

// TokenSource returns nil unless the session has a JWT. Otherwise the function returns the newest valid one that any
// client with the same LoginKey has presented to this node.
func (s *Session) TokenSource() func(context.Context) (string, error) {
	if newest := s.bound.Load().newest; newest != nil {
		return func(context.Context) (string, error) { return newest.get(s.c.wallClock()), nil }
	}
	return nil
}
