package cli

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The client port speaks TLS, knows clients by their certificates, and takes a renewed certificate without a restart.
func TestTLS_ClientsShowCertificatesAndTheBrokersIsRenewed(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	addr := harness.LastingAddr()
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	cert, key := ca.Issue("broker", host)
	d, err := harness.Start(t.Context(), harness.Options{Binary: mortard, DataDir: t.TempDir(), ClientAddr: addr, Config: map[string]any{
		"tls_cert_file": cert, "tls_key_file": key, "tls_client_ca_file": ca.File,
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.EndScenario(t) })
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
	newCert, newKey := other.Issue("broker", host)
	replace(t, newKey, key)
	replace(t, newCert, cert)
	known[1] = other.File
	for end := time.Now().Add(time.Minute); ; time.Sleep(500 * time.Millisecond) {
		cmd := exec.CommandContext(t.Context(), mortarmq, with("topics", "create", "renewed", "--server", d.ClientAddr)...)
		if cmd.Run() == nil {
			break
		} else if time.Now().After(end) {
			t.Fatal("the new certificate is not used")
		}
	}
}

func TestTLS_ABrokerWithoutIsNamed(t *testing.T) {
	t.Parallel()
	d := start(t, t.TempDir())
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
