package admin

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"slices"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// httpsFirst reaches the admin ports of brokers whose client ports have TLS, unless --admin demands HTTPS. They may
// have TLS or not. It falls back only if a port responds in plain HTTP, never after a certificate error.
type httpsFirst struct {
	inv    *invocation.Invocation
	secure *tls.Config
	// plain sends no token to another host.
	plain *transport
}

func (h httpsFirst) do(req *http.Request, token func() (string, error)) (*http.Response, error) {
	// The port must prove to be the server that the user named, even if it is reached through loopback.
	resp, err := doCopy(h.https(h.inv.ServerNameOf(req.URL.Host), token), "https", req)
	if name := h.serverIn(err); name != "" {
		resp, err = doCopy(h.https(name, token), "https", req)
	}
	if !errors.Is(err, http.ErrSchemeMismatch) {
		return resp, err
	}
	plain := *h.plain
	plain.token = token
	return doCopy(&plain, "http", req)
}

// https returns a transport that verifies certificates for serverName, or for the request's host if that is empty.
func (h httpsFirst) https(serverName string, token func() (string, error)) *transport {
	config := h.secure.Clone()
	config.ServerName = serverName
	https := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableKeepAlives: true}
	return &transport{http: &http.Client{Transport: https}, token: token}
}

// serverIn returns a host of --server that is in the certificate which err has refused for its names, or "". The admin
// port has the client port's certificate, which need not cover the address in --admin.
func (h httpsFirst) serverIn(err error) string {
	mismatch, ok := errors.AsType[x509.HostnameError](err)
	if !ok || h.inv.AdminGuessed() {
		return ""
	}
	hosts := h.inv.ServerHosts()
	i := slices.IndexFunc(hosts, func(host string) bool { return mismatch.Certificate.VerifyHostname(host) == nil })
	if i < 0 {
		return ""
	}
	return hosts[i]
}

// doCopy sends a copy of req, so that req gets no token and keeps its body.
func doCopy(t *transport, scheme string, req *http.Request) (*http.Response, error) {
	copied := req.Clone(req.Context())
	copied.URL.Scheme = scheme
	if req.GetBody != nil {
		body, err := req.GetBody()
		if err != nil {
			return nil, err
		}
		copied.Body = body
	}
	return t.do(copied)
}
