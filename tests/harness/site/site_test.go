package site

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestMain(m *testing.M) { Main(m) }

// recorder is a test that collects failures and logs instead of reporting them.
type recorder struct {
	testing.TB
	failures, logs string
}

func (r *recorder) Errorf(format string, args ...any) { r.failures += fmt.Sprintf(format, args...) }
func (r *recorder) Log(args ...any)                   { r.logs += fmt.Sprint(args...) }
func (r *recorder) Failed() bool                      { return r.failures != "" }

func TestFixture_RestartsABrokerWithTLSAndTokens(t *testing.T) {
	t.Parallel()
	ca := testca.New(t)
	access := harness.AdminAccess{TLS: &tls.Config{RootCAs: ca.Pool}, Token: "secret"}
	f := Prepare(t, Options{Admin: access})
	cert, key := ca.Issue("broker", f.Site.Host)
	maps.Copy(f.Nodes[0].Config, Config{
		"tls_cert_file": cert, "tls_key_file": key, "admin_tls": true, "admin_auth": true,
		"auth_token_digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte(access.Token)))},
	})
	f.Start().AwaitFeatures()
	c := Dial(t, f.Addrs(), client.WithTLS(access.TLS), client.WithToken(access.Token))
	_, err := c.Declare(Context(t), "t", client.DeclareOptions{})
	harness.Check(t, err)

	f.Restart()
	_, err = c.DeclareGroup(Context(t), "t", "g", client.GroupOptions{})
	harness.Check(t, err)
	if sums, err := f.Broker().CheckSums(); err != nil || len(sums) != 1 {
		t.Errorf("got %+v, %v; want the sums of one group", sums, err)
	}

	f.Nodes[0].Admin.Token = "wrong"
	f.Restart()
	if err := f.Broker().Fetch("/stats", io.Discard); err == nil || !strings.Contains(err.Error(), "401") {
		t.Errorf("with another token: got %v, want status 401", err)
	}
	f.Stop(0)
}

func TestFixture_ReportsACrashWithTheLog(t *testing.T) {
	t.Parallel()
	r := &recorder{TB: t}
	f := Start(r, Options{})
	harness.Check(t, f.Broker().Signal(syscall.SIGKILL))
	<-f.Broker().Exited()
	if err := f.Nodes.Launch(); err == nil {
		t.Error("a restart hid the crash")
	}
	f.end()
	if !strings.Contains(r.failures, "ended by itself") || !strings.Contains(r.logs, "event=") {
		t.Errorf("failures: %q\nlogs: %q", r.failures, r.logs)
	}
}

// The test runs itself in a child process, whose broker has a race and is expected to exit.
func TestFixture_ARaceFailsTheTestAndTheRun(t *testing.T) {
	t.Parallel()
	const childVariable = "MORTARMQ_TEST_RACY_BROKER"
	if os.Getenv(childVariable) != "" {
		f := Prepare(t, Options{})
		f.Launch()
		harness.Check(t, f.Broker().AwaitExit(await.Limit))
		return
	}
	dir := t.TempDir()
	racy := filepath.Join(dir, "race", "mortard")
	harness.Run(t, "env", "CGO_ENABLED=1", "go", "build", "-race", "-o", racy, "./testdata/racy")
	fromTest, fromMain, code := Run(t, "", "env", childVariable+"=1", harness.RaceVariable+"=1",
		harness.BinariesVariable+"="+dir, os.Args[0], "-test.run="+t.Name())
	if code != 1 || !strings.Contains(fromTest, "DATA RACE") || !strings.Contains(fromMain, "DATA RACE") {
		t.Errorf("exit code %d\nstandard output:\n%s\nstandard error:\n%s", code, fromTest, fromMain)
	}
}
