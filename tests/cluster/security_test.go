package cluster

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// writeUsers writes an auth file in which each user has every grant, and its name as its token.
func writeUsers(t *testing.T, path string, names ...string) string {
	var users []string
	for _, name := range names {
		users = append(users, fmt.Sprintf(
			`{"name": %q, "token_digests": ["%x"], "admin": ["*"], "publish": ["*"], "consume": ["*"]}`,
			name, sha256.Sum256([]byte(name))))
	}
	harness.Check(t, os.WriteFile(path, []byte(`{"users": [`+strings.Join(users, ",")+`]}`), 0o600))
	return path
}

func copyOver(t *testing.T, from, to string) string {
	text, err := os.ReadFile(from)
	harness.Check(t, err)
	harness.Check(t, os.WriteFile(to, text, 0o600))
	return to
}

// awaitRemark waits until a node is healthy and its state does or does not contain a text.
func awaitRemark(f *site.Fixture, id int, text string, want bool) {
	f.Await(id, fmt.Sprintf("healthy, with %q: %v", text, want), func(ok bool, state string) bool {
		return ok && strings.Contains(state, text) == want
	})
}

// The nodes' certificates have no chain and are for servers only. Clients need a certificate from another CA.
func TestSecurity_HealthNamesMisconfiguredNodesUntilTheyAreRepaired(t *testing.T) {
	t.Parallel()
	servers, clients, dir := testca.New(t), testca.New(t), t.TempDir()
	servers.Usage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	secure := &tls.Config{RootCAs: servers.Pool, Certificates: []tls.Certificate{clients.Pair("ops")}}
	f := site.Prepare(t, site.Options{Nodes: 3, Admin: harness.AdminAccess{TLS: secure, Token: "ops"}})
	for _, n := range f.Nodes {
		cert, key := servers.Issue(n.Name, f.Site.Host)
		forwardCert, forwardKey := clients.Issue(n.Name)
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": cert, "tls_key_file": key, "tls_client_ca_file": clients.File, "admin_tls": true,
			"tls_forward_cert_file": forwardCert, "tls_forward_key_file": forwardKey,
			"tls_ca_file": copyOver(t, servers.File, filepath.Join(dir, n.Name+".crt")),
			"auth_file":   writeUsers(t, filepath.Join(dir, n.Name+".json"), "ops"),
		})
	}
	file := func(id int, key string) string { return f.Nodes[id].Config[key].(string) }
	copyOver(t, clients.File, file(0, "tls_ca_file"))
	copyOver(t, file(1, "tls_cert_file"), file(1, "tls_forward_cert_file"))
	copyOver(t, file(1, "tls_key_file"), file(1, "tls_forward_key_file"))
	writeUsers(t, file(2, "auth_file"), "ops", "removed")
	f.Start()

	awaitRemark(f, 0, `cannot forward requests to node 1: its certificate "CN=g0-node1" is from an unknown CA`, true)
	awaitRemark(f, 1, "cannot forward requests to node 2: it refuses this node's client certificate", true)
	awaitRemark(f, 0, "auth rules differ from those of node 2", true)
	awaitRemark(f, 0, "auth rules differ from those of node 1", false)
	awaitRemark(f, 2, "auth rules differ from those of node 0; auth rules differ from those of node 1", true)
	awaitRemark(f, 2, "cannot forward", false)
	await.True(t, "the metrics show both problems", func() bool { // a node that stalls is checked afresh
		m := f.Metrics(0)
		return m.Sum("mortarmq_access_rules_differ") == 1 && m.Sum("mortarmq_tls_forwarding_failing") > 0
	})

	copyOver(t, servers.File, file(0, "tls_ca_file"))
	clients.Issue(f.Nodes[1].Name)
	writeUsers(t, file(2, "auth_file"), "ops")
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	for id, n := range f.Nodes {
		awaitRemark(f, id, "cannot forward", false)
		awaitRemark(f, id, "auth rules differ", false)
		topic := "https://" + n.AdminAddr + "/api/v1/topics/orders"
		sendAsOps(t, web, http.MethodPut, topic, `{}`)
		sendAsOps(t, web, http.MethodPost, topic+"/messages", `{"messages": [{"value": "v"}]}`)
	}
}

func sendAsOps(t *testing.T, web *http.Client, method, url, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(site.Context(t), method, url, strings.NewReader(body))
	harness.Check(t, err)
	req.Header = http.Header{"Authorization": {"Bearer ops"}, "Content-Type": {"application/json"}}
	resp, err := web.Do(req)
	harness.Check(t, err)
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode/100 != 2 {
		t.Errorf("%s %s: %s: %s", method, url, resp.Status, text)
	}
}

func TestSecurity_AnExpiredCertificateIsReportedUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	ca.NotAfter = time.Now().Add(-time.Minute)
	cert, key := ca.Issue("broker")
	_, stderr, code := site.Run(t, "", site.Mortard(),
		"--check-config", "--data-dir", t.TempDir(), "--tls-cert-file", cert, "--tls-key-file", key)
	if code != 0 || !strings.Contains(stderr, "certificate expired") {
		t.Errorf("--check-config exited with %d: %s", code, stderr)
	}
	f := site.Start(t, site.Options{Config: site.Config{"tls_cert_file": cert, "tls_key_file": key}})
	awaitRemark(f, 0, "certificate expired", true)

	ca.NotAfter = time.Now().AddDate(0, 2, 0)
	ca.Issue("broker") // no TLS client connects, so only the broker's own check can load it
	awaitRemark(f, 0, "certificate", false)
	if got := f.Metrics(0).Sum("mortarmq_tls_certificate_expiry_timestamp_seconds"); int64(got) != ca.NotAfter.Unix() {
		t.Errorf("the expiry metric is %.0f, want %d", got, ca.NotAfter.Unix())
	}
}
