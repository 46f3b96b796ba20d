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

// request sends a GET to the admin port. It reuses connections, so polling costs no handshakes. It also works for a
// Daemon that has only an AdminAddr.
func (d *Daemon) request(path string, timeout time.Duration) (*http.Response, error) {
	scheme := "http://"
	if d.admin.TLS != nil {
		scheme = "https://"
	}
	req, err := http.NewRequest(http.MethodGet, scheme+d.AdminAddr+path, nil)
	if err != nil {
		return nil, err
	}
	if d.admin.Token != "" {
		req.Header.Set("Authorization", "Bearer "+d.admin.Token)
	}
	return (&http.Client{Transport: d.transport, Timeout: timeout}).Do(req)
}
