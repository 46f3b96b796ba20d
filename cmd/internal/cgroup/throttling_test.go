package cgroup

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestThrottling_IsThatOfTheGroupWithTheQuota(t *testing.T) {
	root := fstest.MapFS{}
	for name, text := range map[string]string{
		"a/cpu.max": "50000 100000", "a/cpu.stat": "usage_usec 1\nnr_periods 9\nnr_throttled 4\nthrottled_usec 2000\n",
		"a/b/cpu.stat": "nr_periods 0\n", "cpu/cpu.cfs_quota_us": "200000\n", "cpu/cpu.cfs_period_us": "100000\n",
		"cpu/cpu.stat": "nonsense\nnr_periods 7\nnr_throttled 3\nthrottled_time 5000\n",
	} {
		root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(text)}
	}
	for own, want := range map[string]Throttling{
		"0::/a/b": {0.5, 9, 4, 2 * time.Millisecond}, "1:cpu:/x": {2, 7, 3, 5 * time.Microsecond}, "0::/c": {},
	} {
		root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte(own)}
		if got := CPUThrottling(root); got != want {
			t.Errorf("%s: %+v, want %+v", own, got, want)
		}
	}
}
