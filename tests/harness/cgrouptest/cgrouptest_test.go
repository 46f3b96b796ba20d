package cgrouptest

import (
	"testing"
	"testing/fstest"
)

func TestFindParent_ChoosesTheNearestCgroupWithTheController(t *testing.T) {
	cgroups := fstest.MapFS{
		"cgroup.subtree_control":             {Data: []byte("cpuset io memory\n")},
		"slice/cgroup.subtree_control":       {Data: []byte("memory\n")},
		"slice/shell/cgroup.subtree_control": {},
		"cpu/job/tasks":                      {},
	}
	for _, c := range []struct {
		membership, controller, want string
		v2                           bool
	}{
		{"0::/slice/shell\n", "memory", "slice", true},
		{"0::/slice/shell\n", "io", ".", true},
		{"0::/slice/shell\n", "cpu", "", false},
		{"0::/\n", "memory", ".", true},
		{"3:cpuset:/\n2:cpu,cpuacct:/job\n0::/\n", "cpu", "cpu/job", false},
		{"1:blkio:/docker/1234\n", "io", "blkio", false},
	} {
		dir, v2, err := findParent(cgroups, c.membership, c.controller)
		if dir != c.want || v2 != c.v2 || (err != nil) != (c.want == "") {
			t.Errorf("%+v: got %q, %v, %v", c, dir, v2, err)
		}
	}
}
