package doctor

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"golang.org/x/sys/unix"
)

func TestEveryProblemHasItsRemedy(t *testing.T) {
	kernel := func(release, disabled string) fstest.MapFS {
		return fstest.MapFS{"proc/sys/kernel/osrelease": {Data: []byte(release + "\n")}, "proc/sys/kernel/io_uring_disabled": {Data: []byte(disabled + "\n")}}
	}
	limited := fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/\n")}, "sys/fs/cgroup/cpu.max": {Data: []byte("200000 100000\n")}}
	const ms = time.Millisecond
	for _, c := range []struct {
		got    Finding
		status Status
		remedy string
	}{
		{judgeUring(kernel("6.1.0-18", "0"), nil), OK, ""},
		{judgeUring(kernel("5.10.0", "0"), nil), Warning, "Upgrade"},
		{judgeUring(kernel("6.8.0", "2"), unix.EPERM), Warning, "sysctl"},
		{judgeUring(kernel("6.8.0", "0"), unix.EPERM), Warning, "seccomp"},
		{judgeUring(kernel("6.8.0", "0"), unix.ENOMEM), Warning, "LimitMEMLOCK"},
		{judgeOpenFiles(65536), OK, ""},
		{judgeOpenFiles(1024), Warning, "LimitNOFILE"},
		{checkCPUQuota(fstest.MapFS{}), OK, ""},
		{checkCPUQuota(limited), Warning, "CPUQuota="},
		{judgeFileSystem(unix.XFS_SUPER_MAGIC), OK, ""},
		{judgeFileSystem(unix.TMPFS_MAGIC), Failed, "ext4"},
		{judgeFileSystem(unix.OVERLAYFS_SUPER_MAGIC), Warning, "Mount"},
		{judgeFileSystem(unix.NFS_SUPER_MAGIC), Warning, "local disk"},
		{judgeSpace(1 << 40), OK, ""},
		{judgeSpace(1 << 30), Warning, "Free space"},
		{judgeSpace(1 << 20), Failed, "Free space"},
		{judgeFlushes([]time.Duration{ms, 9 * ms, ms}), OK, ""},
		{judgeFlushes([]time.Duration{8 * ms}), Warning, "NVMe"},
		{judgeFlushes([]time.Duration{ms, 90 * ms, ms}), Warning, "IOPS"},
	} {
		if c.got.Status != c.status || !strings.Contains(c.got.Remedy, c.remedy) || (c.got.Remedy == "") != (c.status == OK) {
			t.Errorf("%+v: want %s and %q", c.got, c.status, c.remedy)
		}
	}
}

func TestRun_MeasuresAndLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	found := Run(t.Context(), dir)
	if len(found) != 6 || !strings.HasPrefix(found[5].Detail, "median ") {
		t.Errorf("%+v", found)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left %v, %v", left, err)
	}
}
