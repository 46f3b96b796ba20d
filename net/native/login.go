package native

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// transportCredentials holds the credentials of a client other than its token.
type transportCredentials struct {
	session          *access.Session // from KafkaDialer
	certificateNames []string        // from access.CertificateNames
}

// webSocketCredentials returns the credentials from a WebSocket client's TLS certificate. It ignores the certificate if
// the page's origin is allowed only by "*". A browser presents its certificate on behalf of any site, which could then
// act as the browser's user.
func (s *Server) webSocketCredentials(outer net.Conn, origin string) transportCredentials {
	secure, ok := outer.(interface{ ConnectionState() tls.ConnectionState })
	named := slices.DeleteFunc(slices.Clone(s.opts.WSOrigins), func(o string) bool { return o == "*" })
	if !ok || (origin != "" && !OriginAllowed(named, origin)) {
		return transportCredentials{}
	}
	return transportCredentials{certificateNames: access.CertificateNames(secure.ConnectionState())}
}

func (p transportCredentials) login(users *access.Controller, token []byte, from access.Origin) (*access.Session, error) {
	switch {
	case p.session != nil && p.session.Revoked():
		return nil, access.ErrUnknownToken
	case p.session != nil:
		return p.session, nil
	case len(token) == 0:
		return users.LoginCertificate(p.certificateNames, from)
	}
	return users.Login(token, from)
}

func (c *conn) origin() access.Origin { return access.Origin{Addr: c.addr, Transport: c.transport} }

// authenticate logs the client in and sets up its grants. If it returns false, refuseLogin must follow.
func (c *conn) authenticate(token []byte, version uint8) bool {
	generation := c.srv.access.Generation()
	c.session, c.loginErr = c.credentials.login(c.srv.access, token, c.origin())
	if c.loginErr != nil {
		return false
	}
	c.srv.connLimit.unauthenticatedConns.Remove(c.evictionHandle())
	c.login.Store(&loginInfo{user: c.session.User(), protocolVersion: version})
	if !c.session.Fixed() {
		c.grants = &grants{session: c.session, rulesGeneration: generation, expiry: tokenExpiry{deadline: never}}
		if left, expires := c.session.Lifetime(); expires && c.credentials.session == nil {
			c.grants.expiry.deadline = c.loop.now + left
		}
	}
	return true
}

func (c *conn) refuseLogin() {
	code, text := protocol.CodeAuthFailed, ""
	switch {
	case errors.Is(c.loginErr, access.ErrKeysPending):
		code = protocol.CodeKeysUnavailable
	case errors.Is(c.loginErr, access.ErrExpired):
		text = protocol.ExpiredTokenText
	case !errors.Is(c.loginErr, access.ErrUnknownToken):
		text = "authentication failed: " + c.loginErr.Error()
	}
	c.failAndClose(code, protocol.OpConnect, text)
}
