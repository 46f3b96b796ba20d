package harness

import (
	"crypto/tls"
	"net/http"
	"time"
)

// healthTimeout gives up on a process that does not answer, such as a paused one.
const healthTimeout = 2 * time.Second

// AdminAccess says how the harness reaches an admin port. It does not configure the broker.
type AdminAccess struct {
	// TLS is the client's configuration for a port that serves HTTPS.
	TLS *tls.Config
	// Token is sent as a bearer token.
	Token string
}

// adminClient sends requests to the admin port of one process. It reuses connections, so polling costs no handshakes.
type adminClient struct {
	url, token string
	transport  *http.Transport
}

func newAdminClient(addr string, access AdminAccess) adminClient {
	scheme := "http://"
	if access.TLS != nil {
		scheme = "https://"
	}
	return adminClient{scheme + addr, access.Token, &http.Transport{TLSClientConfig: access.TLS}}
}

func (c adminClient) get(path string, timeout time.Duration) (*http.Response, error) {
	req, err := http.NewRequest(http.MethodGet, c.url+path, nil)
	if err != nil {
		return nil, err
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	return (&http.Client{Transport: c.transport, Timeout: timeout}).Do(req)
}
