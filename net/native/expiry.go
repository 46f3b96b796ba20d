package native

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// Closing a consumer's connection costs its messages a delivery attempt. So if a client renews its tokens, expiry first
// suspends the connection: it gets no messages and may do nothing that needs a grant, but can still ACK and NACK.

const (
	never = time.Duration(math.MaxInt64)
	// reauthInterval is the shortest time between two token renewals of a connection. It limits the time that the event
	// loop spends verifying signatures.
	reauthInterval = 100 * time.Millisecond
)

// tokenExpiry tracks when a connection's token expires. It belongs to the loop, except where noted.
type tokenExpiry struct {
	deadline            time.Duration // when the token expires or, once suspended, when the grace period ends
	nextReauthAllowedAt time.Duration
	clientSentReauth    bool        // the client has sent REAUTH
	suspended           atomic.Bool // any goroutine
}

// enforceTokenExpiry suspends or closes the connection if its token or its grace period has expired.
func (c *conn) enforceTokenExpiry() {
	if c.grants != nil && c.loop.now >= c.grants.expiry.deadline {
		c.suspendOrCloseExpired()
	}
}

func (c *conn) suspendOrCloseExpired() {
	switch e := &c.grants.expiry; {
	case c.phase != phaseOpen:
	case e.suspended.Swap(true):
		c.failAndClose(protocol.CodeTokenExpired, 0, "")
	case e.clientSentReauth:
		c.session.LogExpired()
		e.deadline += c.srv.opts.tokenRenewalGrace
	default:
		c.session.LogExpired()
		c.failAndClose(protocol.CodeAuthFailed, 0, protocol.ExpiredTokenText)
	}
}

// refuseIfSuspended responds to a request that needs a grant, and reports true, if the connection is suspended.
func (c *conn) refuseIfSuspended(req uint64, op protocol.Op) bool {
	suspended := c.grants.expiry.suspended.Load()
	if suspended {
		c.Complete(req, protocol.AppendErr(nil, protocol.CodeTokenExpired, op, ""))
	}
	return suspended
}

// handleReauth serves REAUTH. It takes effect at once, even if its response waits for earlier ones.
func (c *conn) handleReauth(payload []byte) {
	var m protocol.Reauth
	if err := m.Decode(payload); err != nil {
		c.failAndClose(protocol.CodeMalformedPayload, protocol.OpReauth, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	c.interruptPulls()
	if !c.enforceInFlightLimit(protocol.OpReauth) {
		return
	}
	if code, text := c.renewToken(m.Token); code != 0 {
		c.Complete(c.newRequestNumber(), protocol.AppendErr(nil, code, protocol.OpReauth, text))
		return
	}
	left, _ := c.session.Lifetime()
	c.Complete(c.newRequestNumber(), (&protocol.ReauthResult{LifetimeMs: uint64(max(left.Milliseconds(), 0))}).AppendOK(nil))
}

// renewToken replaces the connection's token, and returns code 0 on success. An empty token only announces that the
// client renews its tokens.
func (c *conn) renewToken(token []byte) (code protocol.ErrorCode, text string) {
	if c.grants == nil || c.grants.expiry.deadline == never {
		return protocol.CodeFeatureNotEnabled, "this connection's login does not expire, so it needs no REAUTH"
	}
	e, now := &c.grants.expiry, c.loop.now
	e.clientSentReauth = true
	if len(token) == 0 {
		return 0, ""
	}
	if now < e.nextReauthAllowedAt {
		return protocol.CodeRateLimited, "too many REAUTH requests: wait 100 ms between them"
	}
	e.nextReauthAllowedAt = now + reauthInterval
	renewed, err := c.srv.access.LoginJWT(token, c.origin())
	if err == nil {
		err = c.session.Renew(renewed)
	}
	switch {
	case errors.Is(err, access.ErrKeysPending):
		return protocol.CodeKeysUnavailable, ""
	case err != nil:
		c.srv.authFailures.Add(1)
		return protocol.CodeAccessDenied, err.Error() // AUTH_FAILED would announce the end of the connection
	}
	left, _ := c.session.Lifetime()
	e.deadline = now + left
	e.suspended.Store(false)
	c.resumeDeliveries()
	return 0, ""
}
