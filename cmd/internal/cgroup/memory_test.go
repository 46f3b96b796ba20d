package cgroup

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestMemoryLimit_IsTheLowestOfTheCgroups(t *testing.T) {
	root := fstest.MapFS{
		"sys/fs/cgroup/pods/memory.max":              {Data: []byte("1000\n")},
		"sys/fs/cgroup/pods/a/memory.max":            {Data: []byte("max\n")},
		"sys/fs/cgroup/pods/b/memory.max":            {Data: []byte("500\n")},
		"sys/fs/cgroup/pods/c/memory.high":           {Data: []byte("400\n")},
		"sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte("700\n")},
	}
	for own, want := range map[string]int64{
		"": math.MaxInt64, "0::/other\n": math.MaxInt64, "0::/pods/a\n": 1000, "0::/pods/b\n": 500, "5:cpu:/pods/b\n4:memory:/docker/c\n": 700,
		"0::/pods/c/d\n": 400,
	} {
		root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte(own)}
		if got, err := MemoryLimit(root); got != want || err != nil {
			t.Errorf("%q: got %d, want %d: %v", own, got, want, err)
		}
	}
}

func TestMemoryLimit_IncludesAHiddenParent(t *testing.T) {
	got, err := MemoryLimit(fstest.MapFS{
		"proc/self/cgroup":                           {Data: []byte("4:memory:/ecs/task/container\n0::/\n")},
		"sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte("9223372036854771712\n")},
		"sys/fs/cgroup/memory/memory.stat":           {Data: []byte("rss 1\nhierarchical_memory_limit 600\ntotal_rss 1\n")},
	})
	if got != 600 || err != nil {
		t.Errorf("got %d, %v", got, err)
	}
}
