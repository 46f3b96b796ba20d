package kafka

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// transport names the listener in the audit log.
	transport = "kafka"
	saslPlain = "PLAIN"
	// tlsHello begins a TLS connection. As the first byte of a size it would exceed maxProduceBytes.
	tlsHello = 0x16
)

var errLoginFailed = errors.New("login failed")

type loginStep uint8

const (
	anonymous        loginStep = iota
	awaitingToken              // in SaslAuthenticate
	awaitingRawToken           // without a Kafka header, after version 0 of SaslHandshake
	loggedIn
	rejected
)

type login struct {
	step     loginStep
	deadline time.Time
	// session is conn.Session for other goroutines.
	session atomic.Pointer[access.Session]
}

func (c *conn) mustLogIn() bool { return c.s.opts.Access.Required() && c.login.session.Load() == nil }

// startTLS runs the TLS handshake if the port and the client use TLS, and sets c.in.
func (c *conn) startTLS() error {
	var source io.Reader = &c.socket
	if o := &c.s.opts; o.TLS != nil {
		_ = c.tcp.SetDeadline(c.login.deadline)
		first, err := c.socket.peek()
		if err != nil {
			return err
		}
		if first == tlsHello {
			secure, err := tlsio.Server(c.tcp, o.TLS, nil)
			if err != nil {
				c.s.counters.tlsFailures.Add(1)
				c.s.warn(logevent.ClientTLSFailed, "TLS handshake on the Kafka port failed", c.remote(), slog.Any("error", err))
				return err
			}
			secure.ReadThrough(source)
			c.nc, source = secure, secure
		} else if !o.TLSOptional {
			c.s.warn(logevent.ClientTLSRequired, "Kafka connection refused: TLS is required", c.remote())
			return errLoginFailed
		}
	}
	c.in = bufio.NewReaderSize(source, smallRequestBytes)
	return nil
}

// admit checks that the connection may send a request at this point. Where no token is required, it logs the connection in.
func (c *conn) admit(h header, r route) error {
	switch {
	case c.Session != nil && c.Session.Revoked():
		return errLoginFailed
	case c.Session != nil || r.beforeLogin:
		return nil
	case c.mustLogIn() || !c.authenticate(nil):
		return badRequest("%s came before login; use SASL PLAIN with a token as the password", kmsg.NameForKey(h.key))
	}
	return nil
}

func (c *conn) authenticate(token []byte) bool {
	session, ok := c.s.opts.Access.Authenticate(token, access.Origin{Addr: c.tcp.RemoteAddr().String(), Transport: transport})
	if ok {
		c.Session, c.login.step = session, loggedIn
		c.login.session.Store(session)
		c.s.unauthenticated.Remove(slot{c})
	}
	return ok
}

// plain checks a SASL PLAIN message: an identity, a user name and a password, separated by zero bytes. The token alone decides who that is.
func (c *conn) plain(message []byte) bool {
	if fields := bytes.SplitN(message, []byte{0}, 3); len(fields) == 3 && c.authenticate(fields[2]) {
		return true
	}
	c.login.step = rejected
	c.s.counters.authFailures.Add(1)
	_ = sleep(c.Context, loginDelay)
	return false
}

func (c *conn) saslHandshake(req *kmsg.SASLHandshakeRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	resp.SupportedMechanisms = []string{saslPlain}
	switch {
	case c.login.step != anonymous:
		resp.ErrorCode, c.login.step = api.ErrIllegalSaslState, rejected
	case req.Mechanism != saslPlain: // the client may try another
		resp.ErrorCode = api.ErrUnsupportedSaslMechanism
	case req.Version == 0:
		c.login.step = awaitingRawToken
	default:
		c.login.step = awaitingToken
	}
	return resp
}

func (c *conn) saslAuthenticate(req *kmsg.SASLAuthenticateRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	if c.login.step != awaitingToken {
		resp.ErrorCode, resp.ErrorMessage = api.ErrIllegalSaslState, new("send SaslHandshake first, and log in only once")
		c.login.step = rejected
	} else if !c.plain(req.SASLAuthBytes) {
		resp.ErrorCode, resp.ErrorMessage = api.ErrSaslAuthenticationFailed, new("authentication failed: the password must be a MortarMQ token")
	}
	return resp
}

// readRawToken completes a login after version 0 of SaslHandshake, which has no response for a failure.
func (c *conn) readRawToken(size int) error {
	if size < 0 || size > maxLoginBytes {
		return badRequest("the SASL message has %d bytes, and the limit is %d", size, maxLoginBytes)
	}
	held, err := c.reserve(size, charge{})
	if err != nil {
		return err
	}
	defer held.release()
	message := make([]byte, size)
	if _, err := io.ReadFull(c.in, message); err != nil {
		return err
	}
	if !c.plain(message) {
		return errLoginFailed
	}
	return c.write(make([]byte, sizeLen))
}
