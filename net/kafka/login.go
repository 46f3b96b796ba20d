package kafka

import (
	"bufio"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// auditTransport names the listener in the audit log.
	auditTransport = "kafka"
	// tlsFirstByte is the first byte of a TLS connection. No plain Kafka request begins with it, because its size would
	// then exceed maxProduceBytes.
	tlsFirstByte = 0x16
)

var errLoginFailed = errors.New("login failed")

// loginStep is how far a connection has got with logging in.
type loginStep uint8

const (
	beforeSASL       loginStep = iota // no SASL yet; the client may have a session from its certificate
	awaitingToken                     // waiting for a SaslAuthenticate request
	awaitingRawToken                  // waiting for a SASL message without a Kafka header (SaslHandshake version 0)
	loggedIn
	loginRejected
)

type loginState struct {
	step           loginStep
	deadline       time.Time
	saslInProgress saslExchange // in progress
	// needsRenewal is set while the client is renewing its login. It is also set when a request arrives after the token
	// has expired.
	needsRenewal bool
	// certificateNames has the names of the client certificate.
	certificateNames []string
	// session is a copy of conn.Session that other goroutines may read.
	session atomic.Pointer[access.Session]
}

func (c *conn) mustLogIn() bool { return c.s.opts.Access.Required() && c.login.session.Load() == nil }

func (c *conn) reportFailedHandshake(err error) {
	if handshake.IsHangUp(err) {
		return
	}
	c.s.counters.tlsFailures.Add(1)
	c.s.warnRateLimited(logevent.ClientTLSFailed, "TLS handshake on the Kafka port failed", c.remoteAttr(),
		slog.Any("error", err))
}

// startTLS runs the TLS handshake if the port and the client use TLS, and sets c.reader.
func (c *conn) startTLS() error {
	var source io.Reader = &c.socket
	if o := &c.s.opts; o.TLS != nil {
		_ = c.tcp.SetDeadline(c.login.deadline)
		first, err := c.socket.peek()
		if err != nil {
			return err
		}
		if first == tlsFirstByte {
			gated := c.s.handshakes.Begin(c.tcp, c.login.deadline, func(waiting bool) {
				c.s.unauthenticatedConns.SetWaiting(connLimitSlot{c}, waiting)
			})
			secure, err := tlsio.ServerVia(c.tcp, gated, o.TLS, nil)
			c.login.deadline = c.login.deadline.Add(gated.Finish())
			if err != nil {
				c.reportFailedHandshake(err)
				return err
			}
			secure.ReadThrough(source)
			c.netConn, source = secure, secure
			// Log in with the certificate now, not at the first request. Such a client may stay idle beyond the login
			// deadline.
			c.login.certificateNames = access.CertificateNames(secure.ConnectionState())
			if session := o.Access.CertificateSession(c.login.certificateNames, c.auditOrigin()); session != nil {
				c.setSession(session)
			}
		} else if !o.TLSOptional {
			c.s.warnRateLimited(logevent.ClientTLSRequired, "Kafka connection refused: TLS is required", c.remoteAttr())
			return errLoginFailed
		}
	}
	c.reader = bufio.NewReaderSize(source, maxSmallRequestBytes)
	return nil
}

func (c *conn) auditOrigin() access.Origin {
	return access.Origin{Addr: c.tcp.RemoteAddr().String(), Transport: auditTransport}
}

// admitRequest checks that the connection may send a request at this point. It logs in a client that needs no SASL.
func (c *conn) admitRequest(h requestHeader, r route) error {
	switch key := kmsg.Key(h.key); {
	case c.Session != nil && c.Session.Revoked():
		return errLoginFailed
	case c.Session != nil && c.Session.Expired() && key != kmsg.SASLHandshake && key != kmsg.SASLAuthenticate:
		c.login.needsRenewal = true
		return errLoginFailed
	case r.allowedBeforeLogin:
		return nil
	case c.Session == nil && !c.logInWithoutSASL():
		return badRequestError("%s came before login; use SASL PLAIN with a token as the password", key.Name())
	}
	c.login.step, c.login.needsRenewal = loggedIn, false
	return nil
}

func (c *conn) logInWithoutSASL() bool {
	if c.mustLogIn() && c.login.certificateNames == nil {
		return false
	}
	session, err := c.s.opts.Access.LoginCertificate(c.login.certificateNames, c.auditOrigin())
	if err == nil {
		c.setSession(session)
	}
	return err == nil
}

func (c *conn) setSession(session *access.Session) {
	if c.Session == session {
		return // renewed in place
	}
	c.Session = session
	c.login.session.Store(session)
	c.s.unauthenticatedConns.Remove(connLimitSlot{c})
}

// mayRenewLogin reports whether the connection has a login that expires, which a new exchange can renew (KIP-368).
func (c *conn) mayRenewLogin() (expires bool) {
	if c.login.step == loggedIn {
		_, expires = c.Session.Lifetime()
	}
	return expires
}

func (c *conn) saslHandshake(req *kmsg.SASLHandshakeRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	resp.SupportedMechanisms = offeredMechanisms(c.s.opts.Access)
	c.login.saslInProgress = beginExchange(c.Context, c.s.opts.Access, req.Mechanism, c.auditOrigin())
	switch {
	case c.mayRenewLogin() && c.login.saslInProgress != nil && req.Version > 0:
		// The renewal has a deadline. A share consumer that is stuck waiting for its token issuer is then disconnected,
		// which frees its records before their locks expire.
		c.login.step, c.login.needsRenewal, c.login.deadline = awaitingToken, true, time.Now().Add(c.s.opts.LoginTimeout)
	case c.login.step != beforeSASL:
		resp.ErrorCode, c.login.step = api.ErrIllegalSaslState, loginRejected
	case c.login.saslInProgress == nil: // the client may try another mechanism
		resp.ErrorCode = api.ErrUnsupportedSaslMechanism
	default:
		c.Session, c.login.certificateNames, c.login.step = nil, nil, awaitingToken // SASL overrides a certificate
		c.login.session.Store(nil)
		if req.Version == 0 {
			c.login.step = awaitingRawToken
		}
	}
	return resp
}

func (c *conn) saslAuthenticate(req *kmsg.SASLAuthenticateRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	if c.login.step != awaitingToken {
		resp.ErrorCode, resp.ErrorMessage = api.ErrIllegalSaslState, new("send SaslHandshake first, and log in only once")
		c.login.step = loginRejected
		return resp
	}
	var err error
	switch resp.SASLAuthBytes, err = c.advanceSASLExchange(req.SASLAuthBytes); {
	case errors.Is(err, access.ErrKeysPending), errors.Is(err, errStaleBearer):
		c.cancel(api.ErrLoginLapsed) // the Java client retries after a lost connection, but not after an error code
		return nil
	case err != nil:
		resp.ErrorCode, resp.ErrorMessage = api.ErrSaslAuthenticationFailed, new("authentication failed: "+err.Error())
	case c.mayRenewLogin():
		left, _ := c.Session.Lifetime()
		resp.SessionLifetimeMillis = max(left.Milliseconds(), 1) // 0 would mean forever
	}
	return resp
}

// advanceSASLExchange passes the client's message to the SASL exchange, and returns the response. If the exchange ends,
// it logs the connection in or marks the login as rejected.
func (c *conn) advanceSASLExchange(message []byte) ([]byte, error) {
	response, session, err := c.login.saslInProgress(message)
	if session != nil && c.Session != nil {
		session, err = c.Session, c.Session.Renew(session)
	}
	if err != nil {
		c.login.step = loginRejected
		c.s.counters.authFailures.Add(1)
		_ = ctxtime.Sleep(c.Context, failedLoginDelay)
		return nil, err
	}
	if session != nil {
		c.login.step, c.login.saslInProgress, c.login.needsRenewal = loggedIn, nil, false
		c.setSession(session)
	}
	return response, nil
}

// readRawToken reads and answers one SASL message after version 0 of SaslHandshake. That version cannot report a failed
// login, so a failure closes the connection.
func (c *conn) readRawToken(size int) error {
	if size < 0 || size > maxLoginBytes {
		return badRequestError("the SASL message has %d bytes, and the limit is %d", size, maxLoginBytes)
	}
	held, err := c.reserveMemory(size, forLogin, size)
	if err != nil {
		return err
	}
	defer held.release()
	message := make([]byte, size)
	if _, err := io.ReadFull(c.reader, message); err != nil {
		return err
	}
	response, err := c.advanceSASLExchange(message)
	if err != nil {
		return errLoginFailed
	}
	return c.write(append(be.AppendUint32(nil, uint32(len(response))), response...))
}
