package logins

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

const (
	allGrants = `"publish": ["*"], "consume": ["*"], "admin": ["*"]`
	password  = "pässword, =PLANTED"
	group     = "workers"
	origin    = "https://shop.example"
)

// rig is a cluster whose user shop can log in by OIDC, SCRAM and the certificate CN=shop.
type rig struct {
	*site.Fixture
	t        *testing.T
	ctx      context.Context
	id       *testissuer.Issuer
	ca       *testca.Authority
	tls      *tls.Config // its certificate belongs to no user
	follower *site.Node
	external []string // the nodes' external Kafka addresses
	admin    *client.Client

	authFile, rootToken string
	secrets             []string
	nodeCertificate     []tls.Certificate
}

func start(t *testing.T, requireCertificates bool) *rig {
	r := &rig{t: t, ctx: site.Context(t), id: testissuer.New(t), ca: testca.New(t), rootToken: rand.Text()}
	r.tls, r.authFile = r.tlsAs("nobody"), filepath.Join(t.TempDir(), "users.json")
	r.secrets = []string{r.rootToken, "PLANTED"}
	r.setUsers(testissuer.User("shop", fmt.Sprintf(`%s, "certificates": ["CN=shop"], "scram": [%q, %q]`,
		allGrants, r.hashPassword("SCRAM-SHA-256"), r.hashPassword("SCRAM-SHA-512"))))
	r.Fixture = site.Prepare(t, site.Options{
		Nodes: 3, Kafka: true, WebSocket: true, RocketMQ: true,
		Admin: harness.AdminAccess{TLS: r.tls, Token: r.rootToken},
	})
	spare := []*site.Node{{}, {}, {}}
	check(t, harness.DrawAddrs(spare...))
	for _, n := range spare {
		r.external = append(r.external, n.KafkaAddr)
	}
	externalHost, _, _ := strings.Cut(r.external[0], ":")
	cert, key := r.ca.Issue("broker", r.Site.Host, externalHost)
	pair, err := tls.LoadX509KeyPair(cert, key)
	check(t, err)
	r.nodeCertificate = []tls.Certificate{pair}
	for id, n := range r.Nodes {
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": cert, "tls_key_file": key, "admin_tls": true, "admin_auth": true, "log_level": "debug",
			"auth_file": r.authFile, "ws_origins": []string{origin, "*"}, "listen_kafka_external": r.external[id],
		})
		for to, peer := range n.Config["peers"].([]map[string]any) {
			peer["kafka_external_addr"] = r.external[to]
		}
		if requireCertificates {
			n.Config["tls_client_ca_file"] = r.ca.File
		}
	}
	r.Start().AwaitFeatures()
	r.follower = r.Nodes[(r.Leader()+1)%3]
	r.admin = site.Dial(t, r.Addrs(), client.WithTLS(r.tls), client.WithToken(r.rootToken))
	r.awaitLogs("access.keys_loaded")
	return r
}

func (r *rig) tlsAs(name string) *tls.Config {
	return &tls.Config{RootCAs: r.ca.Pool, ServerName: "localhost", Certificates: []tls.Certificate{r.ca.Pair(name)}}
}

func (r *rig) cli(stdin string, args ...string) string {
	stdout, stderr, code := site.Run(r.t, stdin, site.Program(r.t, "mortarmq"), args...)
	if code != 0 {
		r.t.Fatalf("%v: exit code %d: %s", args, code, stderr)
	}
	return strings.TrimSpace(stdout)
}

func (r *rig) hashPassword(mechanism string) string {
	verifier := r.cli(password+"\r\n", "hash-password", "--mechanism", mechanism)
	r.secrets = append(r.secrets, strings.Split(strings.Split(verifier, "$")[2], ":")...)
	return verifier
}

// setUsers always adds root, who also owns the nodes' certificate, and prometheus.
func (r *rig) setUsers(users ...string) {
	root := fmt.Sprintf(`{"name": "root", "token_digests": ["%x"], "certificates": ["CN=broker"], %s}`,
		sha256.Sum256([]byte(r.rootToken)), allGrants)
	users = append(users, root, testissuer.User("prometheus", `"monitor": true`))
	check(r.t, replaceFile(r.authFile, r.id.AuthFile(users...)))
}

func replaceFile(path string, text []byte) error {
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func (r *rig) log(n *site.Node) string {
	text, err := os.ReadFile(n.DataDir + ".log")
	check(r.t, err)
	return string(text)
}

func (r *rig) awaitLogs(text string) {
	for _, n := range r.Nodes {
		await.True(r.t, n.Name+" logs "+text, func() bool { return strings.Contains(r.log(n), text) })
	}
}

func (r *rig) sum(metric string) (sum float64) {
	for id := range r.Nodes {
		sum += r.Metrics(id).Sum(metric)
	}
	return sum
}

// queue creates a topic with a work queue, and returns a function that publishes to it.
func (r *rig) queue(topic string) func(value string) {
	_, err := r.admin.Declare(r.ctx, topic, client.DeclareOptions{Partitions: 1})
	check(r.t, err)
	options := client.GroupOptions{Shared: true, Settings: []byte(`{"lease_ms": 300000}`)}
	_, err = r.admin.DeclareGroup(r.ctx, topic, group, options)
	check(r.t, err)
	p, err := r.admin.NewProducer(r.ctx, topic, client.ProducerOptions{})
	check(r.t, err)
	return func(value string) {
		_, err := p.Send(r.ctx, client.Record{Value: []byte(value)})
		check(r.t, err)
	}
}

// checkNoSecrets searches the logs and a debug bundle, which has the metrics.
func (r *rig) checkNoSecrets() {
	path := filepath.Join(r.t.TempDir(), "bundle.zip")
	r.cli(r.rootToken, "debug", "bundle", path, "--token-file", "/dev/stdin", "--tls-ca", r.ca.File, "--duration", "1s",
		"--admin", "https://"+strings.ReplaceAll(r.AdminAddrs(), ",", ",https://"), "--timeout", await.Limit.String())
	bundle, err := zip.OpenReader(path)
	check(r.t, err)
	defer bundle.Close()
	var all strings.Builder
	for _, f := range bundle.File {
		text, err := fs.ReadFile(bundle, f.Name)
		check(r.t, err)
		if profile, err := gzip.NewReader(bytes.NewReader(text)); err == nil {
			text, _ = io.ReadAll(profile)
		}
		all.Write(text)
	}
	for _, n := range r.Nodes {
		all.WriteString(r.log(n))
	}
	if !strings.Contains(all.String(), "mortarmq_oidc_refused_total") {
		r.t.Error("the bundle has no metrics")
	}
	for _, token := range r.id.Signed() {
		parts := strings.Split(token, ".")
		r.secrets = append(r.secrets, parts[1][:24], parts[2][:24])
	}
	for _, secret := range r.secrets {
		if before, _, found := strings.Cut(all.String(), secret); found {
			r.t.Errorf("a secret follows %q", before[max(len(before)-200, 0):])
		}
	}
}
