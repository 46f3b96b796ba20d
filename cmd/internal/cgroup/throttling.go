package cgroup

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"
)

// Throttling counts how often a quota has stopped its control group. It is zero without a quota.
type Throttling struct {
	// Processors is the quota, as in Quota.Processors.
	Processors float64
	// Periods are those in which the group ran, and Throttled those in which it used up its quota.
	Periods, Throttled int64
	// Time is how long it was stopped, summed over CPUs.
	Time time.Duration
}

// CPUThrottling returns the counters of the quota that CPUQuota finds.
func CPUThrottling(root fs.FS) (t Throttling) {
	q, dir := strictest(root)
	if dir == "" {
		return t
	}
	t.Processors = q.Processors()
	text, _ := fs.ReadFile(root, path.Join(dir, "cpu.stat"))
	for line := range strings.Lines(string(text)) {
		var key string
		var n int64
		if _, err := fmt.Sscan(line, &key, &n); err != nil {
			continue
		}
		switch key {
		case "nr_periods":
			t.Periods = n
		case "nr_throttled":
			t.Throttled = n
		case "throttled_usec": // v2
			t.Time = time.Duration(n) * time.Microsecond
		case "throttled_time": // v1
			t.Time = time.Duration(n)
		}
	}
	return t
}
