package smoke

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

// A terminal runs mortarmq against a deployment.
type terminal struct {
	t     *testing.T
	flags []string
}

func newTerminal(t *testing.T, f *site.Fixture, flags ...string) terminal {
	return terminal{t, append(flags, "--server", f.Addrs(), "--admin", f.AdminAddrs(), "--timeout", await.Limit.String())}
}

// run runs a command that must succeed, and returns its standard output.
func (c terminal) run(stdin string, args ...string) string {
	c.t.Helper()
	stdout, stderr, code := site.Run(c.t, stdin, site.Program(c.t, "mortarmq"), append(args, c.flags...)...)
	if code != 0 {
		c.t.Fatalf("mortarmq %s: exit code %d\n%s", strings.Join(args, " "), code, stderr)
	}
	return stdout
}

// expect runs a command that must succeed and print want.
func (c terminal) expect(want string, args ...string) {
	c.t.Helper()
	if got := c.run("", args...); got != want {
		c.t.Fatalf("mortarmq %s printed %d bytes, want %d:\n%.500q\n%.500q",
			strings.Join(args, " "), len(got), len(want), got, want)
	}
}
