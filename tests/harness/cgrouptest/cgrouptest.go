// Package cgrouptest creates cgroups for tests, with cgroup v1 or v2.
package cgrouptest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

const mountPoint = "/sys/fs/cgroup"

// Group is a cgroup. It belongs to a test, which its methods fail on an error.
type Group struct {
	t   testing.TB
	Dir string
	// V2 says which version's files Dir has.
	V2 bool
}

// New creates a cgroup with the controller "cpu", "io" or "memory". It skips the test under -short, or if that is not
// permitted. Create it before the processes that it will hold, so that they end first.
func New(t testing.TB, controller string) Group {
	t.Helper()
	testsize.Invasive(t)
	g := Group{t: t}
	var parent string
	membership, err := os.ReadFile("/proc/self/cgroup")
	if err == nil {
		parent, g.V2, err = findParent(os.DirFS(mountPoint), string(membership), controller)
	}
	if err == nil {
		g.Dir, err = os.MkdirTemp(path.Join(mountPoint, parent), "mortarmq-test-")
	}
	if err != nil {
		t.Skipf("cannot create a cgroup with the %s controller: %v", controller, err)
	}
	t.Cleanup(func() { await.Until(t, "the cgroup is removed", func() error { return os.Remove(g.Dir) }) })
	return g
}

// findParent returns the directory of cgroups in which a new cgroup gets the controller. membership is the text of
// /proc/self/cgroup.
func findParent(cgroups fs.FS, membership, controller string) (dir string, v2 bool, err error) {
	v1Name := controller
	if controller == "io" {
		v1Name = "blkio"
	}
	for line := range strings.Lines(membership) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, own, _ := strings.Cut(rest, ":")
		switch {
		case controllers == "":
			dir = path.Join(".", own)
		case slices.Contains(strings.Split(controllers, ","), v1Name):
			if _, err := fs.Stat(cgroups, path.Join(v1Name, own)); err != nil {
				return v1Name, false, nil // a container has its own cgroup mounted as the root
			}
			return path.Join(v1Name, own), false, nil
		}
	}
	// In v2, only the host's root can both hold processes and give controllers to its children.
	for {
		enabled, _ := fs.ReadFile(cgroups, path.Join(dir, "cgroup.subtree_control"))
		if slices.Contains(strings.Fields(string(enabled)), controller) {
			return dir, true, nil
		}
		if dir == "." {
			return "", false, errors.New("no cgroup.subtree_control above this process enables it")
		}
		dir = path.Dir(dir)
	}
}

// Set writes a value to one of the cgroup's files.
func (g Group) Set(file string, value any) {
	g.t.Helper()
	if err := os.WriteFile(path.Join(g.Dir, file), fmt.Append(nil, value), 0); err != nil {
		g.t.Fatal(err)
	}
}

// Add moves a process into the cgroup.
func (g Group) Add(pid int) {
	g.t.Helper()
	g.Set("cgroup.procs", pid)
}
