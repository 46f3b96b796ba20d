package harness

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"
)

// healthTimeout gives up on a process that does not answer, such as a paused one.
const healthTimeout = 2 * time.Second

// AdminAccess says how the harness reaches an admin port.
type AdminAccess struct {
	// TLS is the client's configuration for a port that serves HTTPS.
	TLS *tls.Config
	// Token is sent as a bearer token.
	Token string
}

// ownToken is the token of the harness on a broker that needs one, if the test has given it none.
const ownToken = "the token of the harness"

// addOwnToken lets the harness read the statistics of a broker with tokens, as an operator would.
func (o *Options) addOwnToken() {
	digests, _ := o.Config["auth_token_digests"].([]string)
	file, _ := o.Config["auth_file"].(string)
	if o.Admin.Token != "" || (len(digests) == 0 && file == "") {
		return
	}
	o.Admin.Token = ownToken
	o.Config = maps.Clone(o.Config)
	o.Config["auth_token_digests"] = append(slices.Clip(digests), fmt.Sprintf("%x", sha256.Sum256([]byte(ownToken))))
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
