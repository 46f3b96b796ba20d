package access

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// logRate allows a burst of records, and then one per interval.
type logRate struct {
	kind     string
	burst    int
	interval time.Duration
}

// Each user has a budget for each kind of record, so a flood hides neither other users nor other kinds.
var (
	refusalRate  = logRate{"refusals", 20, time.Second}
	changeRate   = logRate{"changes", 20_000, 10 * time.Millisecond}
	throttleRate = logRate{"throttled", 1, 10 * time.Second}
	// revocationRate is shared by all users. Only an operator can cause these records.
	revocationRate = logRate{"revocations", 1000, 100 * time.Millisecond}
)

// maxDetail bounds Change.Detail in the log, in bytes.
const maxDetail = 1024

// limiter is one budget of audit records.
type limiter struct {
	bucket
	dropped atomic.Uint64
}

// auditLog tracks the limiters that have dropped records since the last summary.
type auditLog struct {
	revocations limiter

	mu       sync.Mutex
	overflow []overflow
}

type overflow struct {
	*limiter
	user, kind string
}

// admit reports whether a record may be written, and counts it for the summary if not.
func (c *Controller) admit(l *limiter, rate logRate, user string) bool {
	now := c.now()
	if l.wait(now, time.Duration(rate.burst-1)*rate.interval) == 0 {
		l.charge(now, rate.interval)
		return true
	}
	if l.dropped.Add(1) == 1 {
		c.audit.mu.Lock()
		c.audit.overflow = append(c.audit.overflow, overflow{l, user, rate.kind})
		c.audit.mu.Unlock()
	}
	return false
}

// summarize logs how many records each limiter has dropped since the last call.
func (c *Controller) summarize() {
	c.audit.mu.Lock()
	list := c.audit.overflow
	c.audit.overflow = nil
	c.audit.mu.Unlock()
	for _, o := range list {
		c.log.Warn("audit records were dropped by the rate limit", logevent.AuditSuppressed.Attr(), "user", o.user, "kind", o.kind, "count", o.dropped.Swap(0))
	}
}

// Change is an administrative change, for the audit log.
type Change struct {
	Op           string // such as "topic.delete"
	Topic, Group string
	Detail       string // what was asked for, such as the new settings
	// Unconfirmed says why it is not known whether the change took effect. It is empty if it did.
	Unconfirmed string
}

// Changed logs an administrative change.
func (s *Session) Changed(ch Change) {
	if !s.c.admit(&s.principal().changes, changeRate, s.name) {
		return
	}
	event, msg := logevent.AuditChange, "administrative change"
	if ch.Unconfirmed != "" {
		event, msg = logevent.AuditChangeUnconfirmed, "administrative change requested; it may or may not have taken effect"
	}
	s.record(slog.LevelInfo, event, msg, slog.String("op", ch.Op), name("topic", ch.Topic), name("group", ch.Group),
		optional("detail", ch.Detail, maxDetail), optional("reason", ch.Unconfirmed, maxDetail))
}

func (s *Session) logDenied(p *principal, op string, n Need) {
	if s.c.admit(&p.refusals, refusalRate, p.Name) {
		s.record(slog.LevelWarn, logevent.AuditDenied, "access denied", slog.String("op", op), name("topic", n.Topic), name("group", n.Group),
			slog.String("needs", p.lacks(n, "the topic")))
	}
}

func (s *Session) logThrottled(p *principal) {
	if s.c.admit(&p.throttles, throttleRate, p.Name) {
		s.record(slog.LevelWarn, logevent.AuditThrottled, "publish quota exceeded", slog.Int64("publish_bytes_per_second", p.PublishRate))
	}
}

func (s *Session) logRevoked() {
	if s.c.admit(&s.c.audit.revocations, revocationRate, "") {
		s.record(slog.LevelWarn, logevent.AuditRevoked, "closing a connection: its token was revoked")
	}
}

// LogExpired records that a listener has stopped serving the session because its token has expired.
func (s *Session) LogExpired() {
	s.c.oidc.expired.Add(1)
	if s.c.admit(&s.principal().refusals, refusalRate, s.name) {
		s.record(slog.LevelWarn, logevent.AuditExpired, "a connection's token has expired")
	}
}

func (c *Controller) logRefusedLogin(from Origin, shown Credential, reason error) {
	if c.admit(&c.authFails, refusalRate, "") {
		c.log.Warn("login refused", logevent.ClientAuthFailed.Attr(), "remote", from.Addr, "transport", from.Transport,
			"login", string(shown.Kind), optional("subject", shown.Subject, maxDetail), "reason", reason.Error())
	}
}

func (c *Controller) logUnknownToken(from Origin) {
	if c.admit(&c.authFails, refusalRate, "") {
		c.log.Warn("connection refused: wrong token", logevent.ClientAuthFailed.Attr(), "remote", from.Addr, "transport", from.Transport)
	}
}

func (s *Session) record(level slog.Level, event logevent.ID, msg string, attrs ...slog.Attr) {
	who := []slog.Attr{event.Attr(), slog.String("user", s.name), slog.String("remote", s.from.Addr), slog.String("transport", s.from.Transport)}
	if proved := s.bound.Load().credential; proved.Kind != KindToken {
		who = append(who, slog.String("login", string(proved.Kind)), optional("subject", proved.Subject, maxDetail))
	}
	who = append(who, attrs...)
	s.c.log.LogAttrs(context.Background(), level, msg, who...)
}

// name returns the attribute for a name from a request, which has not been validated.
func name(key, value string) slog.Attr { return optional(key, value, protocol.MaxTopicLen) }

// optional returns an attribute of at most limit bytes, or the empty one, which handlers skip.
func optional(key, value string, limit int) slog.Attr {
	switch {
	case value == "":
		return slog.Attr{}
	case len(value) > limit:
		value = value[:limit] + "..."
	}
	return slog.String(key, value)
}
