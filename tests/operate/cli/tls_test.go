package cli

import (
	"crypto/tls"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The client port speaks TLS, knows clients by their certificates, and takes a renewed certificate without a restart.
func TestTLS_ClientsShowCertificatesAndTheBrokersIsRenewed(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	f := site.Prepare(t, site.Options{Config: site.Config{"tls_client_ca_file": ca.File}})
	cert, key := ca.Issue("broker", f.Site.Host)
	f.Nodes[0].Config["tls_cert_file"], f.Nodes[0].Config["tls_key_file"] = cert, key
	d := f.Start().Broker()
	own, ownKey := ca.Issue("client")
	known := []string{"--tls-ca", ca.File, "--tls-cert", own, "--tls-key", ownKey}
	with := func(args ...string) []string { return append(args, known...) }

	run(t, d, 0, "", with("topics", "create", "orders", "--partitions", "2")...)
	run(t, d, 0, "", with("pub", "orders", "a", "b", "c")...)
	if out := run(t, d, 0, "", with("sub", "orders", "--exit-empty")...); strings.Count(out, "\n") != 3 {
		t.Errorf("sub prints %q", out)
	}
	wantError(t, d, 4, "--tls", "topics", "create", "x")
	wantError(t, d, 3, "use --tls-ca", "topics", "create", "x", "--tls")
	wantError(t, d, 3, "--tls-cert and --tls-key", "topics", "create", "x", "--tls-ca", ca.File)

	other := testca.New(t)
	newCert, newKey := other.Issue("broker", f.Site.Host)
	replace(t, newKey, key)
	replace(t, newCert, cert)
	known[1] = other.File
	await.Until(t, "the new certificate is used", func() error {
		certificate, err := tls.LoadX509KeyPair(own, ownKey)
		if err != nil {
			return await.Permanent(err)
		}
		config := &tls.Config{RootCAs: other.Pool, Certificates: []tls.Certificate{certificate}}
		conn, err := tls.Dial("tcp", d.ClientAddr, config)
		if err != nil {
			return err
		}
		_ = conn.Close()
		return nil
	})
	run(t, d, 0, "", with("topics", "create", "renewed")...)
}

func TestTLS_ABrokerWithoutIsNamed(t *testing.T) {
	t.Parallel()
	d := start(t)
	wantError(t, d, 3, "does not speak TLS", "topics", "create", "x", "--tls")
}

func replace(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, text, 0o600); err != nil {
		t.Fatal(err)
	}
}
