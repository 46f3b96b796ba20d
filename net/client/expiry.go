package client

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// Closing a consumer's connection costs its messages an attempt. So the connection of a client that renews its token
// is first suspended: it gets no messages and may do nothing that needs a grant, but it can settle what it holds.

const (
	never = time.Duration(math.MaxInt64)
	// reauthInterval bounds the signatures that one connection makes its event loop verify.
	reauthInterval = 100 * time.Millisecond
)

// expiry tracks the end of a connection's token. It belongs to the loop, except where noted.
type expiry struct {
	due        time.Duration // the end of the token, and then of the suspension
	nextReauth time.Duration
	renews     bool        // the client has sent REAUTH
	suspended  atomic.Bool // any goroutine
}

// followExpiry suspends or closes the connection if that is due.
func (c *conn) followExpiry() {
	if c.grants != nil && c.loop.now >= c.grants.expiry.due {
		c.endLogin()
	}
}

func (c *conn) endLogin() {
	switch e := &c.grants.expiry; {
	case c.phase != phaseOpen:
	case e.suspended.Swap(true):
		c.refuse(protocol.CodeTokenExpired, 0, "")
	case e.renews:
		c.session.LogExpired()
		e.due += c.srv.opts.renewalGrace
	default:
		c.session.LogExpired()
		c.refuse(protocol.CodeAuthFailed, 0, protocol.ExpiredTokenText)
	}
}

// refuseExpired responds to a request that needs a grant, and reports true, if the connection is suspended.
func (c *conn) refuseExpired(req uint64, op protocol.Op) bool {
	suspended := c.grants.expiry.suspended.Load()
	if suspended {
		c.Complete(req, protocol.AppendErr(nil, protocol.CodeTokenExpired, op, ""))
	}
	return suspended
}

// reauth serves REAUTH. It takes effect at once, even if its response waits for earlier ones.
func (c *conn) reauth(payload []byte) {
	var m protocol.Reauth
	if err := m.Decode(payload); err != nil {
		c.refuse(protocol.CodeMalformedPayload, protocol.OpReauth, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	if c.interruptPulls(); !c.hasRoom(protocol.OpReauth) {
		return
	}
	if code, text := c.renew(m.Token); code != 0 {
		c.Complete(c.request(), protocol.AppendErr(nil, code, protocol.OpReauth, text))
		return
	}
	left, _ := c.session.Lifetime()
	c.Complete(c.request(), (&protocol.ReauthResult{LifetimeMs: uint64(max(left.Milliseconds(), 0))}).AppendOK(nil))
}

// renew returns code 0 if it has accepted the token.
func (c *conn) renew(token []byte) (code protocol.ErrorCode, text string) {
	if c.grants == nil || c.grants.expiry.due == never {
		return protocol.CodeFeatureNotEnabled, "this connection's login does not expire, so it needs no REAUTH"
	}
	e, now := &c.grants.expiry, c.loop.now
	if e.renews = true; len(token) == 0 {
		return 0, ""
	}
	if now < e.nextReauth {
		return protocol.CodeRateLimited, "too many REAUTH requests: wait 100 ms between them"
	}
	e.nextReauth = now + reauthInterval
	later, err := c.srv.access.LoginJWT(token, c.origin())
	if err == nil {
		err = c.session.Renew(later)
	}
	switch {
	case errors.Is(err, access.ErrKeysPending):
		return protocol.CodeKeysUnavailable, ""
	case err != nil:
		c.srv.authFailures.Add(1)
		return protocol.CodeAccessDenied, err.Error() // AUTH_FAILED would announce the end of the connection
	}
	left, _ := c.session.Lifetime()
	e.due = now + left
	e.suspended.Store(false)
	c.resumeDeliveries()
	return 0, ""
}
