package admin

import (
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

// transport sends requests to the admin port. It sends the token only to a port that asks for one.
type transport struct {
	http   *http.Client
	scheme string
	token  func() (string, error)
	// exposesToken means that the client port uses TLS and the admin port does not.
	exposesToken bool
	// either, if set, sends the requests instead.
	either *httpsFirst
}

func (c Client) transport() (*transport, error) {
	secure, err := c.inv.TLSConfig()
	if err != nil {
		return nil, err
	}
	t := &transport{http: http.DefaultClient, scheme: "http", token: c.inv.AdminToken, exposesToken: secure != nil}
	if !c.inv.AdminGuessed() && strings.Contains(c.inv.Admin, "https://") {
		https := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true}
		t.http, t.scheme, t.exposesToken = &http.Client{Transport: https}, "https", false
	}
	if t.exposesToken {
		return &transport{scheme: "https", token: t.token, either: &httpsFirst{c.inv, secure, t}}, nil
	}
	return t, nil
}

func (t *transport) do(req *http.Request) (*http.Response, error) {
	if t.either != nil {
		return t.either.do(req, t.token)
	}
	resp, err := t.http.Do(req)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return resp, err
	}
	token, err := t.token()
	if err == nil && credfile.OneLine(token) != nil {
		return resp, nil // there is no token, or no header can hold it
	}
	_ = resp.Body.Close()
	switch {
	case err != nil:
		return nil, err
	case t.exposesToken && !invocation.IsLocalHost(req.URL.Hostname()):
		return nil, exit.Usagef("%s asks for the token but does not use TLS, unlike the client port: "+
			"set admin_tls on the broker", req.URL.Host)
	}
	if req.GetBody != nil { // the first attempt has read the body
		req = req.Clone(req.Context())
		req.Body, err = req.GetBody()
		if err != nil {
			return nil, err
		}
	}
	req.Header.Set("Authorization", "Bearer "+token)
	direct := *t.http // a redirect could take the token to another port
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return direct.Do(req)
}

// hostsAndTransport returns the addresses in --admin and the transport that reaches them.
func (c Client) hostsAndTransport() (hosts []string, web *transport, err error) {
	if hosts, err = c.inv.AdminHosts(); err == nil {
		web, err = c.transport()
	}
	return hosts, web, err
}
