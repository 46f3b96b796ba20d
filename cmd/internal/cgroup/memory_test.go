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
		"sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte("700\n")},
	}
	for own, want := range map[string]int64{
		"": math.MaxInt64, "0::/other\n": math.MaxInt64, "0::/pods/a\n": 1000, "0::/pods/b\n": 500, "5:cpu:/pods/b\n4:memory:/docker/c\n": 700,
	} {
		root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte(own)}
		if got := MemoryLimit(root); got != want {
			t.Errorf("%q: got %d, want %d", own, got, want)
		}
	}
}
