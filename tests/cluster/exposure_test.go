package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The certificates are for servers only, do not cover the nodes' addresses, and come from a CA that no node knows.
func TestExposure_ACertificateEncryptsThePeerLinksNodeByNode(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	ca.Usage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	cert, key := ca.Issue("public")
	r := start(t, site.Config{"tls_cert_file": cert, "tls_key_file": key, "tls_optional": true, "peer_tls": false})
	o := DefaultLoad
	o.Addrs, o.Topic = r.Addrs(), "load"
	load, err := StartLoad(t.Context(), o)
	harness.Check(t, err)
	restart := func(id int, peerTLS string) {
		harness.Check(t, load.AwaitMore(t.Context(), 100))
		r.Stop(id)
		r.Nodes[id].Config["peer_tls"] = peerTLS
		r.Launch(id)
		r.AwaitHealthy()
		r.awaitRoute(id, "/readyz", http.StatusOK, `"ready": true`)
		if log := r.Node(id).Log(); !strings.Contains(log, "tls=true") || strings.Contains(log, "tls=false") {
			t.Errorf("with peer_tls %s, node %d is connected without TLS:\n%s", peerTLS, id, log)
		}
	}
	for _, id := range []int{1, 2, 0} { // node 1 dials one peer and accepts the other
		restart(id, "auto")
	}
	restart(1, "false") // not even a holder of the secret gets clear text from the others
	harness.Check(t, load.Finish(t.Context(), NothingLeft(t.Context(), r.Nodes, o.Topic)))
}

// listenEverywhere binds the admin ports to every interface. Their numbers must be free on all of them, so they lie
// between those of the harness and those of outgoing connections.
func listenEverywhere(f *site.Fixture) {
	first := 30_000 + rand.N(2000)
	for i, n := range f.Nodes {
		port := strconv.Itoa(first + i)
		n.AdminAddr, n.Config["listen_admin"] = net.JoinHostPort(f.Site.Host, port), "0.0.0.0:"+port
	}
}

// statusOf sends a GET with a Host header and a token, either of which may be empty.
func statusOf(t *testing.T, web *http.Client, url, host, token string) (status int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(site.Context(t), http.MethodGet, url, nil)
	harness.Check(t, err)
	req.Host = host
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := web.Do(req)
	harness.Check(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	harness.Check(t, err)
	return resp.StatusCode, string(text)
}

// wantProfile has pprof read a heap profile from a URL or a file. "go tool" would ignore GOFLAGS, and so compile the
// standard library again.
func wantProfile(t *testing.T, source string) {
	t.Helper()
	pprof := exec.CommandContext(t.Context(), "go", "run", "cmd/pprof", "-top", source)
	pprof.Env = append(os.Environ(), "PPROF_TMPDIR="+t.TempDir())
	if out, err := pprof.CombinedOutput(); err != nil || !strings.Contains(string(out), "Type: inuse_space") {
		t.Errorf("pprof %s: %v\n%s", source, err, out)
	}
}

func TestExposure_UsersAndACertificateProtectTheAdminPort(t *testing.T) {
	t.Parallel()
	ca, dir := testca.New(t), t.TempDir()
	secure := &tls.Config{RootCAs: ca.Pool}
	f := site.Prepare(t, site.Options{Nodes: 3, Admin: harness.AdminAccess{TLS: secure, Token: "ops"}})
	cert, key := ca.Issue("node", f.Site.Host)
	users := writeUsers(t, filepath.Join(dir, "users.json"), "ops")
	for _, n := range f.Nodes {
		maps.Copy(n.Config, site.Config{"tls_cert_file": cert, "tls_key_file": key, "auth_file": users})
	}
	listenEverywhere(f)
	f.Start()
	leader := f.Leader()
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	for _, id := range []int{leader, others(leader)[0]} {
		want := func(scheme, route, host, token string, status int) {
			t.Helper()
			if got, body := statusOf(t, web, scheme+"://"+f.Nodes[id].AdminAddr+route, host, token); got != status {
				t.Errorf("%s %s, host %q, token %q: %d, want %d: %.200s", scheme, route, host, token, got, status, body)
			}
		}
		for _, route := range []string{"/topics", "/metrics", "/debug/settings", "/debug/pprof/heap", "/api/v1/topics"} {
			want("http", route, "", "ops", http.StatusBadRequest)
			want("https", route, "", "", http.StatusUnauthorized)
			want("https", route, "any.example", "ops", http.StatusOK)
		}
		want("https", "/stats?topic=t", "", "", http.StatusUnauthorized)
		want("https", "/ui/", "", "", http.StatusOK)
		want("https", "/ui/", "any.example", "", http.StatusUnauthorized)
		for _, scheme := range []string{"http", "https"} {
			want(scheme, "/healthz", "any.example", "", http.StatusOK)
			want(scheme, "/readyz?scope=node", "any.example", "", http.StatusOK)
		}
	}

	mortarmq := func(args ...string) string {
		t.Helper()
		stdout, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"), append(args, "--timeout", "1m")...)
		if code != 0 {
			t.Errorf("%v: exit code %d: %s", args, code, stderr)
		}
		return stdout
	}
	asOps := func(admin string, args ...string) string {
		t.Helper()
		return mortarmq(append(args, "--server", f.Addrs(), "--admin", admin, "--tls-ca", ca.File, "--token", "ops")...)
	}
	_, port, _ := net.SplitHostPort(f.Nodes[0].AdminAddr)
	notInCertificate := "127.0.0.2:" + port
	for _, admin := range []string{f.AdminAddrs(), "https://" + f.Nodes[0].AdminAddr, notInCertificate} {
		asOps(admin, "topics", "list")
	}
	mortarmq("cluster", "await-stop", "--admin", f.Nodes[0].AdminAddr) // as a hook without any credentials
	profile := filepath.Join(dir, "heap.pprof")
	harness.Check(t, os.WriteFile(profile, []byte(asOps(f.AdminAddrs(), "broker", "get", "/debug/pprof/heap")), 0o600))
	wantProfile(t, profile)
}

func TestExposure_ABrokerWithoutUsersServesItsOwnNames(t *testing.T) {
	t.Parallel()
	d := site.Start(t, site.Options{Kafka: true, Config: site.Config{
		"admin_hosts": []string{"listed.example"}, "kafka_addr": "advertised.example:9092",
	}}).Broker()
	machine, err := os.Hostname()
	harness.Check(t, err)
	for _, route := range []string{"/", "/ui/", "/topics", "/debug/settings", "/debug/pprof/heap"} {
		url := "http://" + d.AdminAddr + route
		for _, host := range []string{"", "localhost:1", machine, "listed.example", "Advertised.example.:7190"} {
			if status, body := statusOf(t, http.DefaultClient, url, host, ""); status != http.StatusOK {
				t.Errorf("%s as %q: %d %s", route, host, status, body)
			}
		}
		status, body := statusOf(t, http.DefaultClient, url, "rebound.example", "any")
		if status != http.StatusForbidden || !strings.Contains(body, "admin_hosts") {
			t.Errorf("%s by another name: %d %.200s", route, status, body)
		}
	}
	for _, route := range []string{"/metrics", "/healthz", "/readyz"} {
		status, body := statusOf(t, http.DefaultClient, "http://"+d.AdminAddr+route, "any.example", "")
		if status != http.StatusOK {
			t.Errorf("%s by another name: %d %s", route, status, body)
		}
	}
	wantProfile(t, "http://"+d.AdminAddr+"/debug/pprof/heap")
}
