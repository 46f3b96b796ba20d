package link

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

// openWithTokenSource implements Open for a Link that gets its tokens from a source. It starts the renewal of a token
// that expires.
func (ln *Link) openWithTokenSource(ctx context.Context, addr string, timeout time.Duration) (*Conn, error) {
	tokens := ln.cfg.TokenCache
	token, err := tokens.tokenForConnect(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := ln.open(ctx, addr, timeout, []byte(token))
	// The issuer may have withdrawn the token's signing key, so a new token is worth a try.
	if errors.Is(err, protocol.CodeAuthFailed) && tokens.onRefused(token) {
		if token, err = tokens.refresh(ctx); err != nil {
			return nil, err
		}
		conn, err = ln.open(ctx, addr, timeout, []byte(token))
		expired := isExpiredToken(err)
		if errors.Is(err, protocol.CodeAuthFailed) {
			if previous := tokens.fallbackToken(token, ln.cfg.Logger); previous != "" {
				token = previous
				conn, err = ln.open(ctx, addr, timeout, []byte(token))
			}
		}
		if err != nil && (expired || isExpiredToken(err)) {
			// Report TOKEN_EXPIRED, which sessions retry. AUTH_FAILED would end them, but they must survive an outage
			// of the token issuer.
			return nil, fmt.Errorf("connect to %s: %w", addr, protocol.CodeTokenExpired)
		}
	}
	if err != nil {
		return nil, err
	}
	tokens.onAccepted(token, conn.tokenExpiry)
	if !conn.tokenExpiry.IsZero() {
		ctx, stop := context.WithCancel(ln.ctx)
		r := &tokenRenewal{conn: conn, cfg: &ln.cfg, stop: stop, responses: make(chan reauthResponse, 1)}
		r.token, r.expiresAt = token, conn.tokenExpiry
		conn.renewal.Store(r)
		ln.Go(func() { r.run(ctx) })
	}
	return conn, nil
}

func isExpiredToken(err error) bool {
	refusal, ok := errors.AsType[*protocol.Error](err)
	return ok && refusal.Message == protocol.ExpiredTokenText
}

// announceRenewal tells the node that this client renews its token, and learns when that expires.
func (c *Conn) announceRenewal() error {
	sent := time.Now()
	response := decodeReauth(c.RoundTrip(protocol.OpReauth, new(protocol.Reauth).AppendFrame(nil)))
	c.tokenExpiry = sent.Add(response.lifetime)
	return response.err
}

type reauthResponse struct {
	lifetime time.Duration
	err      error
}

func decodeReauth(result []byte, err error) reauthResponse {
	var m protocol.ReauthResult
	if err == nil {
		err = m.Decode(result)
	}
	return reauthResponse{time.Duration(m.LifetimeMs) * time.Millisecond, err}
}

// tokenRenewal renews the token of one connection before it expires. It writes concurrently with the connection's
// owner, which is safe because every write consists of whole frames. It does not read: Conn.NextFrame passes the
// responses to it.
type tokenRenewal struct {
	conn      *Conn
	cfg       *Config
	stop      context.CancelFunc
	responses chan reauthResponse

	token     string
	expiresAt time.Time
}

// run tries to renew the token whenever half of its remaining lifetime has passed.
func (r *tokenRenewal) run(ctx context.Context) {
	for failing := false; ctxtime.Sleep(ctx, max(time.Until(r.expiresAt)/2, minRenewalPause)) == nil; {
		err := r.renew(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			r.cfg.Logger.Warn("cannot renew the token; retrying", "addr", r.conn.Addr, "error", err)
		}
		failing = err != nil
	}
}

func (r *tokenRenewal) renew(ctx context.Context) error {
	token, err := r.cfg.TokenCache.refresh(ctx)
	switch {
	case err != nil:
		return err
	case token == r.token && time.Now().After(r.expiresAt):
		return protocol.CodeTokenExpired
	case token == r.token:
		return nil
	}
	expires, err := r.sendReauth(ctx, token)
	for i := 0; i < maxKeyFetchRetries && errors.Is(err, protocol.CodeKeysUnavailable); i++ {
		if err = ctxtime.Sleep(ctx, minRenewalPause); err == nil {
			expires, err = r.sendReauth(ctx, token)
		}
	}
	if err == nil {
		r.token, r.expiresAt = token, expires
		r.cfg.TokenCache.onAccepted(token, expires)
	} else if errors.Is(err, protocol.CodeAccessDenied) {
		r.cfg.TokenCache.onRefused(token)
	}
	return err
}

// sendReauth presents a new token and returns when it expires. It counts the lifetime from the request, because the
// response may be read much later.
func (r *tokenRenewal) sendReauth(ctx context.Context, token string) (expires time.Time, err error) {
	sent := time.Now()
	if _, err := r.conn.Write((&protocol.Reauth{Token: []byte(token)}).AppendFrame(nil)); err != nil {
		r.stop() // the owner notices a broken connection itself
		return expires, err
	}
	select {
	case response := <-r.responses:
		return sent.Add(response.lifetime), response.err
	case <-ctx.Done():
		return expires, ctx.Err()
	}
}

// consumeResponse reports whether a frame is the response to REAUTH, and passes it to sendReauth if so.
func (r *tokenRenewal) consumeResponse(op protocol.Op, payload []byte) bool {
	var ok protocol.OKFrame
	var refusal protocol.ErrFrame
	var response reauthResponse
	switch {
	case op == protocol.OpOK && ok.Decode(payload) == nil && ok.RequestOp == protocol.OpReauth:
		response = decodeReauth(ok.Result, nil)
	case op == protocol.OpErr && refusal.Decode(payload) == nil && refusal.RequestOp == protocol.OpReauth:
		response.err = refusal.Err()
	default:
		return false
	}
	select {
	case r.responses <- response:
	default: // an earlier response has not been read, so no request is waiting for this one
	}
	return true
}
