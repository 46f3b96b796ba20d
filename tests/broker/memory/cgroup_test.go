package memory

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/cgrouptest"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

type cgroup struct{ cgrouptest.Group }

// newCgroup creates a cgroup with a memory limit, in which nothing may be killed. It skips the test if that is not allowed.
func newCgroup(t *testing.T, limit int64) cgroup {
	t.Helper()
	group := cgroup{cgrouptest.New(t, "memory")}
	group.setLimit(limit)
	t.Cleanup(func() { group.expectNoKill(t) })
	return group
}

func (g cgroup) setLimit(limit int64) {
	if g.V2 {
		g.Set("memory.max", limit)
	} else {
		g.Set("memory.limit_in_bytes", limit)
	}
}

// expectNoKill checks the kernel's count of the processes that it has killed for lack of memory.
func (g cgroup) expectNoKill(t *testing.T) {
	file := "memory.oom_control"
	if g.V2 {
		file = "memory.events"
	}
	events, err := os.ReadFile(filepath.Join(g.Dir, file))
	check(t, err)
	if !strings.Contains(string(events), "\noom_kill 0\n") {
		t.Errorf("the kernel has killed the broker; %s has %q", file, events)
	}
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

// measurableBroker returns the broker for a test that limits resident memory. It never has the race detector, whose
// shadow memory is several times the heap.
func measurableBroker(t *testing.T) string {
	t.Helper()
	return site.Program(t, "mortard")
}

// startIn starts a site with one node in each cgroup.
func startIn(t *testing.T, o site.Options, cgroups ...cgroup) *site.Fixture {
	t.Helper()
	f := site.Prepare(t, o)
	broker := measurableBroker(t)
	for i, n := range f.Nodes {
		quote := func(path string) string { return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'" }
		script := fmt.Sprintf("#!/bin/sh\necho $$ >%s/cgroup.procs && exec %s \"$@\"\n", quote(cgroups[i].Dir), quote(broker))
		n.Binary = filepath.Join(t.TempDir(), "mortard")
		check(t, os.WriteFile(n.Binary, []byte(script), 0o700))
	}
	return f.Start()
}
