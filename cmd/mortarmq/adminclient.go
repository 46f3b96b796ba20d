package main

import (
	"net/http"
	"strings"

	"github.com/mortarmq/mortarmq/internal/textio"
)

// adminClient sends requests to the admin port. It sends the token only to a port that asks for one.
type adminClient struct {
	http   *http.Client
	scheme string
	token  func() (textio.Secret, error)
	// exposesToken means that the client port uses TLS and the admin port does not.
	exposesToken bool
}

func (a *app) adminClient() (*adminClient, error) {
	secure, err := a.tls.config()
	if err != nil {
		return nil, err
	}
	c := &adminClient{http: http.DefaultClient, scheme: "http", token: a.adminToken, exposesToken: secure != nil}
	if !a.adminGuessed() && strings.Contains(a.admin, "https://") {
		transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true}
		c.http, c.scheme, c.exposesToken = &http.Client{Transport: transport}, "https", false
	}
	return c, nil
}

func (c *adminClient) do(req *http.Request) (*http.Response, error) {
	resp, err := c.http.Do(req)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return resp, err
	}
	token, err := c.token()
	if err == nil && token.Text == "" {
		return resp, nil
	}
	_ = resp.Body.Close()
	switch {
	case err != nil:
		return nil, err
	case c.exposesToken && !isLocalHost(req.URL.Hostname()):
		return nil, usagef("%s asks for the token but does not use TLS, unlike the client port: set admin_tls on the broker and use --admin https://%[1]s", req.URL.Host)
	}
	req.Header.Set("Authorization", "Bearer "+token.Text)
	direct := *c.http // a redirect could take the token to another port
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return direct.Do(req)
}
