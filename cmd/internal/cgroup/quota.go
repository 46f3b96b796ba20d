// Package cgroup reads the CPU quota of the current process, and how often it was throttled.
package cgroup

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
)

// Quota is how much CPU time a control group's processes may use in each period (cgroup v1 or v2). Once it is used
// up all their threads stand still until the next period begins: for milliseconds, whatever they are doing.
type Quota struct {
	Time, Period time.Duration
	Group        string
}

// CPUQuota returns the strictest quota of the process's control groups; ok is false without any. root is the file system: where
// control groups are not mounted at sys/fs/cgroup, nothing is known.
func CPUQuota(root fs.FS) (q Quota, ok bool) {
	q, dir := strictest(root)
	return q, dir != ""
}

// strictest returns that quota and the directory of its control group, or "".
func strictest(root fs.FS) (q Quota, dir string) {
	own, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return q, ""
	}
	for line := range strings.Lines(string(own)) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, found := strings.Cut(line, ":")
		if controllers != "" && !slices.Contains(strings.Split(controllers, ","), "cpu") {
			continue
		}
		// A container may have only its own group mounted, at the root, so a missing directory ends nothing.
		for group = path.Clean("/" + group); found; group, found = path.Dir(group), group != "/" {
			here, at := quotaOf(root, controllers, group)
			if at != "" && (dir == "" || here.Processors() < q.Processors()) {
				q, dir = here, at
			}
		}
	}
	return q, dir
}

// quotaOf reads one group's own quota, and returns its directory if it has one. controllers is empty for cgroup v2.
func quotaOf(root fs.FS, controllers, group string) (q Quota, dir string) {
	mounts, files := []string{""}, []string{"cpu.max"}
	if controllers != "" {
		mounts = []string{controllers, "cpu", "cpu,cpuacct"} // distributions name it differently
		files = []string{"cpu.cfs_quota_us", "cpu.cfs_period_us"}
	}
	for _, mount := range mounts {
		dir, limit := path.Join("sys/fs/cgroup", mount, group), ""
		for _, file := range files {
			text, _ := fs.ReadFile(root, path.Join(dir, file))
			limit += string(text) + " "
		}
		var us, period int64
		if n, _ := fmt.Sscan(limit, &us, &period); n == 2 && us > 0 && period > 0 { // "max" and -1 mean no quota
			return Quota{time.Duration(us) * time.Microsecond, time.Duration(period) * time.Microsecond, group}, dir
		}
	}
	return q, ""
}

// Processors is how many can be busy all the time.
func (q Quota) Processors() float64 { return float64(q.Time) / float64(q.Period) }
