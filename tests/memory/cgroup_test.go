package memory

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/internal/site"
)

type cgroup struct{ dir, limitFile string }

// newCgroup creates a cgroup with a memory limit below the test's own. It skips the test if that is not allowed.
func newCgroup(t *testing.T, limit int64) cgroup {
	t.Helper()
	own, err := os.ReadFile("/proc/self/cgroup")
	check(t, err)
	var parent, limitFile string
	if v1 := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(own); v1 != nil {
		parent, limitFile = "/sys/fs/cgroup/memory"+string(v1[1]), "memory.limit_in_bytes"
	} else if v2 := regexp.MustCompile(`(?m)^0::(.*)$`).FindSubmatch(own); v2 != nil {
		parent, limitFile = "/sys/fs/cgroup"+string(v2[1]), "memory.max"
	}
	dir, err := os.MkdirTemp(parent, "mortarmq-test-")
	if err == nil {
		t.Cleanup(func() { check(t, os.Remove(dir)) })
		_, err = os.Stat(filepath.Join(dir, limitFile))
	}
	if err != nil {
		t.Skipf("cannot create a cgroup with a memory limit: %v", err)
	}
	group := cgroup{dir, limitFile}
	group.setLimit(t, limit)
	return group
}

func (g cgroup) setLimit(t *testing.T, limit int64) {
	check(t, os.WriteFile(filepath.Join(g.dir, g.limitFile), fmt.Append(nil, limit), 0o600))
}

// startInCgroups starts a site whose nodes each have a cgroup with the given limit.
func startInCgroups(t *testing.T, o site.Options, limit int64) *site.Fixture {
	t.Helper()
	cgroups := make([]cgroup, max(o.Nodes, 1))
	for i := range cgroups { // first, so that they are removed after the brokers have ended
		cgroups[i] = newCgroup(t, limit)
	}
	return startIn(t, o, cgroups...)
}

// startIn starts a site with one node in each cgroup.
func startIn(t *testing.T, o site.Options, cgroups ...cgroup) *site.Fixture {
	t.Helper()
	f := site.Prepare(t, o)
	for i, n := range f.Nodes {
		quote := func(path string) string { return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'" }
		script := fmt.Sprintf("#!/bin/sh\necho $$ >%s/cgroup.procs && exec %s \"$@\"\n", quote(cgroups[i].dir), quote(n.Binary))
		n.Binary = filepath.Join(t.TempDir(), "mortard")
		check(t, os.WriteFile(n.Binary, []byte(script), 0o700))
	}
	return f.Start()
}
