package cgroup

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestQuota_FindsTheStrictestOne(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name  string
		files map[string]string
		want  Quota
		ok    bool
	}{
		{"no control groups", nil, Quota{}, false},
		{"version 1 only", map[string]string{"proc/self/cgroup": "3:cpu:/a\n"}, Quota{}, false},
		{"none", map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "max 100000\n"}, Quota{}, false},
		{"a container", map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "200000 100000\n"},
			Quota{200 * ms, 100 * ms, "/"}, true},
		{"a parent's", map[string]string{"proc/self/cgroup": "1:name=x:/y\n0::/a/b\n", "sys/fs/cgroup/a/cpu.max": "50000 50000\n",
			"sys/fs/cgroup/a/b/cpu.max": "200000 100000\n"}, Quota{50 * ms, 50 * ms, "/a"}, true},
		{"beyond what is mounted", map[string]string{"proc/self/cgroup": "0::/../../b\n", "sys/fs/cgroup/cpu.max": "300000 100000"},
			Quota{300 * ms, 100 * ms, "/"}, true},
		{"version 1 in a container", map[string]string{"proc/self/cgroup": "4:cpuacct,cpu:/docker/x\n0::/\n",
			"sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us": "150000\n", "sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us": "100000\n"},
			Quota{150 * ms, 100 * ms, "/"}, true},
		{"a parent's in version 1", map[string]string{"proc/self/cgroup": "5:cpuset:/c\n3:cpu:/a/b\n",
			"sys/fs/cgroup/cpu/a/b/cpu.cfs_quota_us": "-1\n", "sys/fs/cgroup/cpu/a/b/cpu.cfs_period_us": "100000\n",
			"sys/fs/cgroup/cpu/c/cpu.cfs_quota_us": "1000\n", "sys/fs/cgroup/cpu/c/cpu.cfs_period_us": "100000\n",
			"sys/fs/cgroup/cpu/a/cpu.cfs_quota_us": "50000\n", "sys/fs/cgroup/cpu/a/cpu.cfs_period_us": "100000\n"},
			Quota{50 * ms, 100 * ms, "/a"}, true},
		{"nonsense", map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "-1 0"}, Quota{}, false},
	} {
		root := fstest.MapFS{}
		for name, data := range c.files {
			root[name] = &fstest.MapFile{Data: []byte(data)}
		}
		if got, ok := CPUQuota(root); got != c.want || ok != c.ok {
			t.Errorf("%s: %+v %v, not %+v %v", c.name, got, ok, c.want, c.ok)
		}
	}
}
