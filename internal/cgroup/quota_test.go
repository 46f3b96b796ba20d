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
