package upgrade

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const scramPassword = "pässword"

// authFileText has every key of an auth file, apart from those that `users add` writes.
const authFileText = `{"issuers": [
  {"issuer": "$ISSUER", "audience": "mq"},
  {"issuer": "$ISSUER/url", "audience": "mq", "jwks_url": "$KEYS_URL", "ca_file": "$CA_FILE" $PROVIDER_KEYS},
  {"issuer": "$ISSUER/file", "audience": "mq", "jwks_file": "$KEYS_FILE"}
], "users": [
  {"name": "shop", "publish": ["orders.*"], "publish_bytes_per_second": 1000000, "consume_bytes_per_second": 2000000,
   "certificates": ["CN=shop", "spiffe://example/shop"], "scram": ["$SCRAM_512", "$SCRAM_256"],
   "oidc": [
    {"issuer": "$ISSUER", "claims": {"sub": "shop"}},
    {"issuer": "$ISSUER/url", "claims": {"sub": "shop"}},
    {"issuer": "$ISSUER/file", "claims": {"sub": "shop", "realm.roles": "seller"}}]}
]}`

// An authFile has been written by the tools of both versions.
type authFile struct {
	t      *testing.T
	path   string
	ca     *testca.Authority
	issuer *testissuer.Issuer
	tokens map[string]string // by user
}

func writeAuthFile(t *testing.T, release *version) *authFile {
	dir := t.TempDir()
	f := &authFile{t, filepath.Join(dir, "users.json"), testca.New(t), testissuer.New(t), map[string]string{}}
	keys, err := json.Marshal(f.issuer.PublicKeys())
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "keys.json"), keys, 0o600))
	server := httptest.NewUnstartedServer(http.FileServer(http.Dir(dir)))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{f.ca.Pair("keys")}}
	server.StartTLS()
	t.Cleanup(server.Close)

	run := func(v *version, stdin, command string) string {
		return strings.TrimSpace(execute(t, nil, stdin, v.mortarmq, strings.Fields(command)...).output(t))
	}
	values := map[string]string{
		"ISSUER": f.issuer.URL, "CA_FILE": f.ca.File,
		"KEYS_URL": server.URL + "/keys.json", "KEYS_FILE": filepath.Join(dir, "keys.json"),
		"SCRAM_512": run(release, scramPassword, "hash-password"),
		"SCRAM_256": run(current, scramPassword, "hash-password --mechanism SCRAM-SHA-256"),
	}
	tokenFile := filepath.Join(dir, "token")
	check(t, os.WriteFile(tokenFile, []byte("for-the-issuer"), 0o600))
	values["PROVIDER_KEYS"] = fmt.Sprintf(`, "audience_claim": "client_id", "token_file": %q`, tokenFile)
	text := os.Expand(authFileText, func(name string) string { return values[name] })
	check(t, os.WriteFile(f.path, []byte(text), 0o600))
	add := func(v *version, user, flags string) {
		f.tokens[user] = run(v, "", "users add "+user+" --file "+f.path+" "+flags)
	}
	add(release, "root", "--admin * --description on-call")
	add(release, "prometheus", "--monitor")
	add(release, "removed", "--publish *")
	add(current, "billing", "--consume orders.* --groups billing*")
	run(current, "", "users remove removed --file "+f.path)
	return f
}

// checked records what v's `auth check` says of the file.
func (f *authFile) checked(v *version) surface {
	s := surface{}
	for _, flags := range []string{"", "--json", "--topic orders.eu", "--topic orders.eu --json"} {
		args := append([]string{"auth", "check", f.path}, strings.Fields(flags)...)
		s.addOutput("auth check "+flags, execute(f.t, nil, "", v.mortarmq, args...).output(f.t), nil)
	}
	return s
}

// tlsAs returns the configuration of a client whose certificate has this name.
func (f *authFile) tlsAs(name string) *tls.Config {
	return &tls.Config{RootCAs: f.ca.Pool, ServerName: "localhost", Certificates: []tls.Certificate{f.ca.Pair(name)}}
}

// verifyLogins tries every kind of login on a node, with valid credentials and with others.
func (f *authFile) verifyLogins(n *site.Node, v *version) {
	t, nobody := f.t, f.tlsAs("nobody")
	native := func(config *tls.Config, token string) error {
		conn, err := (&tls.Dialer{Config: config}).DialContext(bounded(t), "tcp", n.ClientAddr)
		check(t, err)
		defer conn.Close()
		request := protocol.Connect{Version: protocol.WireVersion2, Token: []byte(token)}
		_, err = harness.NewConn(conn).Request(protocol.OpConnect, request.AppendFrame(nil))
		return err
	}
	oidc := func(issuer, role string) error {
		claims := testissuer.Claims{"iss": f.issuer.URL + issuer, "realm": testissuer.Claims{"roles": []string{role}}}
		claims["client_id"] = "mq"
		return native(nobody, f.issuer.Sign("shop", claims))
	}
	kafka := func(mechanism sasl.Mechanism) error {
		c, err := kgo.NewClient(kgo.SeedBrokers(n.KafkaAddr), kgo.DialTLSConfig(nobody), kgo.SASL(mechanism),
			kgo.DisableClientMetrics())
		check(t, err)
		defer c.Close()
		return c.Ping(bounded(t))
	}
	metrics := func(user string) error {
		req, err := http.NewRequestWithContext(bounded(t), http.MethodGet, "http://"+n.AdminAddr+"/metrics", nil)
		check(t, err)
		req.Header.Set("Authorization", "Bearer "+f.tokens[user])
		resp, err := http.DefaultClient.Do(req)
		check(t, err)
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d: %s", resp.StatusCode, body)
		}
		return nil
	}
	shop, mistyped := scram.Auth{User: "shop", Pass: scramPassword}, scram.Auth{User: "shop", Pass: "password"}
	for _, c := range []struct {
		login   string
		err     error
		refusal string
	}{
		{"the release's token", native(nobody, f.tokens["root"]), ""},
		{"the current version's token", native(nobody, f.tokens["billing"]), ""},
		{"a removed user's token", native(nobody, f.tokens["removed"]), "AUTH_FAILED"},
		{"OIDC by discovery", oidc("", "seller"), ""},
		{"OIDC by jwks_url", oidc("/url", "seller"), ""},
		{"OIDC by jwks_file", oidc("/file", "seller"), ""},
		{"OIDC with other claims", oidc("/file", "buyer"), "AUTH_FAILED"},
		{"a listed certificate", native(f.tlsAs("shop"), ""), ""},
		{"another certificate", native(nobody, ""), "AUTH_FAILED"},
		{"the release's SCRAM verifier", kafka(shop.AsSha512Mechanism()), ""},
		{"the current version's SCRAM verifier", kafka(shop.AsSha256Mechanism()), ""},
		{"another password", kafka(mistyped.AsSha512Mechanism()), "SASL_AUTHENTICATION_FAILED"},
		{"metrics with monitor", metrics("prometheus"), ""},
		{"metrics without monitor", metrics("billing"), "status 403"},
	} {
		if (c.err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(c.err), c.refusal) {
			t.Errorf("%s broker, %s: got %v, want the refusal %q", v.name, c.login, c.err, c.refusal)
		}
	}
}

func TestAuthFile_MeansTheSameToBothVersions(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		f := writeAuthFile(t, release)
		release.compareInterface(t, f.checked(release), f.checked(current), 40)

		d := release.prepare(t, threeNodes)
		cert, key := f.ca.Issue("broker", d.Site.Host)
		for _, n := range d.Nodes {
			n.Admin.Token = f.tokens["root"]
			maps.Copy(n.Config, site.Config{
				"tls_cert_file": cert, "tls_key_file": key, "tls_client_ca_file": f.ca.File,
				"auth_file": f.path, "admin_auth": true,
			})
		}
		d.launch(0, release)
		d.launch(1, current)
		d.launch(2, release)
		d.awaitHealthy()
		for i, v := range []*version{release, current} {
			await.Equal(t, "the keys of every issuer are loaded", 3, func() int {
				return strings.Count(d.wholeLog(i), "event=access.keys_loaded")
			})
			f.verifyLogins(d.Nodes[i], v)
		}

		// Node 2 restarts with an additional token. When it is reported, the other two have had more than the
		// grace period to report each other.
		const report = "auth rules differ from those of node "
		d.Nodes[2].Config["auth_token_digests"] = []string{strings.Repeat("1", 64)}
		d.Stop(2)
		d.launch(2, release)
		for i := range 2 {
			await.True(t, "node 2 is reported", func() bool { return strings.Contains(d.wholeLog(i), report+"2") })
			if strings.Contains(d.wholeLog(i), fmt.Sprint(report, 1-i)) {
				t.Errorf("node %d takes the same auth file for different rules in the other version", i)
			}
		}
	})
}

// The files that the release wrote for a cluster stay valid, also after the current version has renewed them.
func TestClusterInit_FilesWorkWithBothVersions(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		out, etc := filepath.Join(t.TempDir(), "prod"), filepath.Join(t.TempDir(), "etc")
		execute(t, nil, "", release.mortarmq, "cluster", "init", "--hosts", "127.0.0.1,127.0.0.2,127.0.0.3", "--kafka",
			"--rocketmq", "--out", out, "--config-dir", etc, "--data-dir", t.TempDir()).output(t)
		check(t, os.Symlink(filepath.Join(out, "127.0.0.1"), etc))
		check(t, os.Symlink(filepath.Join(out, "users.json"), filepath.Join(etc, "users.json")))
		checkConfig := func(v *version) {
			execute(t, nil, "", v.mortard, "--config", filepath.Join(etc, "mortard.json"), "--check-config").output(t)
		}
		checkConfig(current)
		execute(t, nil, "", current.mortarmq, "cluster", "init", "--renew", "--out", out).output(t)
		checkConfig(current)
		checkConfig(release)
	})
}
