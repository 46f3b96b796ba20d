//go:build interop

package scaleout

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

// start runs a program of cmd/ until the test ends.
func start(t *testing.T, program string, args ...string) *site.Process {
	t.Helper()
	cmd := exec.Command(site.Program(t, program), args...)
	p, err := site.StartProcess(cmd, filepath.Join(t.TempDir(), program+".log"))
	harness.Check(t, err)
	p.EndWith(t)
	return p
}

func newEtcd(t *testing.T) *site.Etcd { return site.NewEtcd(t.TempDir(), "etcd") }

func startEtcd(t *testing.T, e *site.Etcd) *site.Etcd {
	t.Helper()
	harness.Check(t, e.Launch())
	e.EndWith(t)
	return e
}

// ctl runs mortarctl with the same connection flags each time.
type ctl struct {
	t     *testing.T
	flags []string
}

func (c ctl) controller(flags ...string) *site.Process {
	return start(c.t, "mortarctl", slices.Concat([]string{"run"}, c.flags, flags)...)
}

// try returns the standard output, followed by standard error if the exit code is not 0. Flags in line override the usual ones.
func (c ctl) try(line string) (output string, code int) {
	c.t.Helper()
	args := slices.Concat(c.flags, strings.Fields(line))
	output, stderr, code := site.Run(c.t, "", site.Program(c.t, "mortarctl"), args...)
	if code != 0 {
		output += stderr
	}
	return output, code
}

// want runs a command until it has this exit code and prints part. Commands may be repeated, and a loaded machine can make one time out.
func (c ctl) want(line string, code int, part string) string {
	c.t.Helper()
	var out string
	await.Until(c.t, fmt.Sprintf("mortarctl %s exits with %d and prints %q", line, code, part), func() error {
		var got int
		if out, got = c.try(line); got == code && strings.Contains(out, part) {
			return nil
		}
		err := fmt.Errorf("exit code %d:\n%s", got, out)
		if got == 2 || got == 4 {
			return await.Permanent(err)
		}
		return err
	})
	return out
}

// wantUnlisted checks that a topic or group is gone. The output of its removal cannot tell, because a repeated command prints not_found.
func (c ctl) wantUnlisted(kind, name string) {
	c.t.Helper()
	if out := c.want(kind+" list", 0, ""); strings.Contains("\n"+out, "\n"+name+"\t") {
		c.t.Fatalf("mortarctl %s list still has %s:\n%s", kind, name, out)
	}
}

func (c ctl) do(line string) {
	c.t.Helper()
	c.want(line, 0, "")
}

func (c ctl) add(groups ...*harness.ReplicaGroup) {
	c.t.Helper()
	for _, g := range groups {
		c.do("groups add " + g.Name + " --server " + g.Addr())
	}
}
