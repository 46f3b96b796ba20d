package cli

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestAdminPort_IsFoundFromTheServerWithOrWithoutHTTPS(t *testing.T) {
	t.Parallel()
	for _, https := range []bool{true, false} {
		ca := testca.New(t)
		cert, key := ca.Issue("broker")
		f := site.Prepare(t, site.Options{Admin: harness.AdminAccess{Token: "secret"}})
		n := f.Nodes[0]
		port := netip.MustParseAddrPort(n.AdminAddr).Port()
		n.AdminAddr = fmt.Sprint("127.0.0.1:", port)
		if https {
			n.Admin.TLS = &tls.Config{RootCAs: ca.Pool}
		}
		maps.Copy(n.Config, site.Config{
			"tls_cert_file": cert, "tls_key_file": key, "admin_tls": https, "admin_auth": true,
			"auth_token_digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte("secret")))},
		})
		f.Start()
		// cluster status uses only the admin port, so nothing has to listen at the address in --server.
		status := func(host, caFile string) string {
			stdout, stderr, _ := site.Run(t, "", site.Program(t, "mortarmq"), "cluster", "status", "--timeout", "1m",
				"--server", fmt.Sprint(host, ":", port-2), "--tls-ca", caFile, "--token", "secret")
			return stdout + stderr
		}
		outputs := map[string]string{"standalone\thealthy": status("localhost", ca.File)}
		if https {
			outputs["unknown authority"] = status("localhost", testca.New(t).File)
			outputs["not 127.0.0.2"] = status("127.0.0.2", ca.File)
		}
		for want, got := range outputs {
			if !strings.Contains(got, want) {
				t.Errorf("admin_tls %v: want %q in:\n%s", https, want, got)
			}
		}
	}
}
