package admin

import (
	"crypto/tls"
	"errors"
	"net/http"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// httpsFirst reaches admin ports whose addresses are derived from those of client ports with TLS. They may have TLS or
// not. It falls back only if a port responds in plain HTTP, never after a certificate error.
type httpsFirst struct {
	inv    *invocation.Invocation
	secure *tls.Config
	// plain sends no token to another host.
	plain *transport
}

func (h httpsFirst) do(req *http.Request) (*http.Response, error) {
	fallback := req.Clone(req.Context()) // before a token is added
	fallback.URL.Scheme = "http"

	// The port must prove to be the server that the user named, even if it is reached through loopback. It may then
	// have the same token as the client port.
	config := h.secure.Clone()
	config.ServerName = h.inv.ServerNameOf(req.URL.Host)
	https := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableKeepAlives: true}
	resp, err := (&transport{http: &http.Client{Transport: https}, token: h.inv.ServerToken}).do(req)
	if !errors.Is(err, http.ErrSchemeMismatch) {
		return resp, err
	}
	if req.GetBody != nil {
		fallback.Body, err = req.GetBody()
		if err != nil {
			return nil, err
		}
	}
	return h.plain.do(fallback)
}
