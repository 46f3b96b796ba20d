package kafkalogin

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestLogin_BothSidesFollowTheirFiles(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv(invocation.EnvContext, "")
	old, next, secret := testca.New(t), testca.New(t), filepath.Join(t.TempDir(), "secret")
	cert, key := old.Issue("import")
	harness.Check(t, os.WriteFile(secret, []byte("old\n"), 0o600))

	inv, root := &invocation.Invocation{Stderr: io.Discard}, new(cobra.Command)
	inv.AddFlags(root)
	harness.Check(t, root.ParseFlags([]string{
		"--tls-ca", old.File, "--tls-cert", cert, "--tls-key", key, "--token-file", secret,
	}))
	target, err := ForListener(inv, "--to", "", "u")
	harness.Check(t, err)
	from := Flags{ca: old.File, cert: cert, key: key, mechanism: saslPlain, user: "u", passwordFile: secret}
	source, err := from.Login("Kafka", nil)
	harness.Check(t, err)

	// A Kafka client keeps its dialer and its mechanism for as long as it runs.
	var checks []func(*testca.Authority, string) error
	for _, l := range []Login{source, target} {
		dial, mechanism := l.dialer(await.Limit), l.sasl()
		checks = append(checks, func(ca *testca.Authority, password string) error {
			if _, sent, err := mechanism.Authenticate(t.Context(), ""); !strings.HasSuffix(string(sent), password) {
				return fmt.Errorf("%s gets %q, %w", l.side, sent, err)
			}
			return testca.Serve(ca.Server(), func(addr string) (net.Conn, error) {
				return dial(t.Context(), "tcp", addr)
			})
		})
	}
	for _, file := range []string{old.File, cert, key, secret} {
		harness.Check(t, os.Truncate(file, 0))
	}
	harness.Check(t, errors.Join(checks[0](old, "old"), checks[1](old, "old")))

	newCert, newKey := next.Issue("import")
	old.Replace(old.File, next.File)
	old.Replace(cert, newCert)
	old.Replace(key, newKey)
	harness.Check(t, os.WriteFile(secret, []byte("next\n"), 0o600))
	await.Until(t, "both sides use the new files", func() error {
		return errors.Join(checks[0](next, "next"), checks[1](next, "next"))
	})
}
