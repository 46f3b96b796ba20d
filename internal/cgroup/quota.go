// Package cgroup reads the CPU quota of the current process.
package cgroup

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"
)

// Quota is how much CPU time a control group's processes may use in each period (cgroup v2, cpu.max). Once it is used
// up all their threads stand still until the next period begins: for milliseconds, whatever they are doing.
type Quota struct {
	Time, Period time.Duration
	Group        string
}

// CPUQuota returns the strictest quota of the process's control groups; ok is false without any. root is the file system: where
// control groups are not mounted at sys/fs/cgroup, nothing is known.
func CPUQuota(root fs.FS) (q Quota, ok bool) {
	own, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return q, false
	}
	group, found := "", false
	for line := range strings.Lines(string(own)) {
		if rest, is := strings.CutPrefix(strings.TrimSpace(line), "0::"); is {
			group, found = path.Clean("/"+rest), true
		}
	}
	for ; found; group = path.Dir(group) {
		limit, err := fs.ReadFile(root, path.Join("sys/fs/cgroup", group, "cpu.max"))
		var us, period int64
		if err == nil {
			if n, _ := fmt.Sscan(string(limit), &us, &period); n == 2 && us > 0 && period > 0 { // "max": no quota
				here := Quota{time.Duration(us) * time.Microsecond, time.Duration(period) * time.Microsecond, group}
				if !ok || here.Processors() < q.Processors() {
					q, ok = here, true
				}
			}
		}
		if group == "/" {
			break
		}
	}
	return q, ok
}

// Processors is how many can be busy all the time.
func (q Quota) Processors() float64 { return float64(q.Time) / float64(q.Period) }
