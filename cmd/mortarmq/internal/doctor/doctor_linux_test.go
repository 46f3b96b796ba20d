package doctor

import (
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestEveryProblemHasItsRemedy(t *testing.T) {
	kernel := func(release, disabled string) fstest.MapFS {
		return fstest.MapFS{"proc/sys/kernel/osrelease": {Data: []byte(release + "\n")}, "proc/sys/kernel/io_uring_disabled": {Data: []byte(disabled + "\n")}}
	}
	limited := fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/\n")}, "sys/fs/cgroup/cpu.max": {Data: []byte("200000 100000\n")}}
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
		{judgeFlushes(flushing(t, ms, 9*ms, ms)), OK, ""},
		{judgeFlushes(flushing(t, 8*ms)), Warning, "NVMe"},
		{judgeFlushes(flushing(t, ms, 90*ms, ms)), Warning, "IOPS"},
	} {
		if c.got.Status != c.status || !strings.Contains(c.got.Remedy, c.remedy) || (c.got.Remedy == "") != (c.status == OK) {
			t.Errorf("%+v: want %s and %q", c.got, c.status, c.remedy)
		}
	}
}

func TestRun_MeasuresAndLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	found := Run(t.Context(), dir, 50*ms)
	if len(found) != 8 || !strings.HasPrefix(found[5].Detail, "median ") || found[6].Check != "host_pauses" ||
		found[7].Check != "fast_paths" {
		t.Errorf("%+v", found)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left %v, %v", left, err)
	}
}

const ms = time.Millisecond

// flushing measures 5 simulated seconds of a disk whose flushes take these times in turn.
func flushing(t *testing.T, times ...time.Duration) (m *measurement) {
	synctest.Test(t, func(t *testing.T) {
		m, _ = measure(t.Context(), 5*time.Second, func(n int64) error {
			time.Sleep(times[int(n)%len(times)])
			return nil
		})
	})
	return m
}

func TestJudgeFlushes_ReportsAStallWhileTheFileIsCreated(t *testing.T) {
	m, err := timeFlushes(t.Context(), t.TempDir(), time.Nanosecond)
	if err != nil || m.other <= 0 {
		t.Fatalf("creating the file is not timed: %v", err)
	}
	m = flushing(t, ms)
	m.other = 17 * time.Second
	if f := judgeFlushes(m); f.Status != Warning || !strings.Contains(f.Detail, "took 17.0 s") {
		t.Errorf("got %+v", f)
	}
}

func TestUnlessHung_FailsWithoutWaitingForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		found := unlessHung(time.Minute, func() []Finding {
			<-t.Context().Done()
			return nil
		})
		if len(found) != 1 || found[0].Status != Failed || !strings.Contains(found[0].Detail, "not responding") {
			t.Errorf("got %+v", found)
		}
	})
}

func TestJudgeWriteError_FitsTheRemedyToTheCause(t *testing.T) {
	for errno, want := range map[error]string{
		unix.EACCES: "broker's user", unix.ENOSPC: "Free space", unix.EDQUOT: "quota", unix.EROFS: "read-write",
		unix.EIO: "dmesg",
	} {
		if f := judgeWriteError(&os.PathError{Err: errno}); f.Status != Failed || !strings.Contains(f.Remedy, want) {
			t.Errorf("%v: got %+v", errno, f)
		}
	}
}

func TestJudgeFlushes_TellsAStallingDiskFromAPausedHost(t *testing.T) {
	m := flushing(t, append(slices.Repeat([]time.Duration{ms}, 1700), 300*ms)...)
	if f := judgeFlushes(m); f.Status != Warning || !strings.Contains(f.Detail, "2 stalled in 5.0 s") {
		t.Errorf("a disk that stalls for 300 ms every 2 s: %+v", f)
	}
	if f := judgePauses(m, false); f.Status != OK {
		t.Errorf("its host: %+v", f)
	}
	m.pauses = []span{{1701 * ms, 2001 * ms}, {3690 * ms, 3990 * ms}}
	if disk, host := judgeFlushes(m), judgePauses(m, false); disk.Status != OK || host.Status == OK {
		t.Errorf("the same flushes on a paused host: %+v, %+v", disk, host)
	}
}

func TestJudgePauses_RecognizesAPeriod(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var regular, some, noisy, irregular []span
	for end := 100 * ms; end <= 5*time.Second; end += 100 * ms {
		pause, at := span{end - 12*ms, end}, end-time.Duration(20+rng.IntN(70))*ms
		regular, noisy = append(regular, pause), append(noisy, span{at - 5*ms, at}, pause)
		if irregular = append(irregular, span{at - 9*ms, at}); rng.IntN(2) == 0 {
			some = append(some, pause)
		}
	}
	for status, pauses := range map[Status][]span{Warning: regular[:16], OK: irregular} {
		if f := judgePauses(&measurement{loadedPauses: pauses, took: time.Second}, false); f.Status != status {
			t.Errorf("with all CPUs busy, only regular pauses count: %+v", f)
		}
	}
	for _, c := range []struct {
		pauses         []span
		limited        bool
		detail, remedy string
	}{
		{regular, false, "about 12 ms every 100 ms", "dedicated CPUs"},
		{some, false, "about 12 ms every 100 ms", "dedicated CPUs"},
		{noisy, false, "about 12 ms every 100 ms", "dedicated CPUs"},
		{regular, true, "about 12 ms every 100 ms", "cpu_quota"},
		{irregular, false, "50 while flushing, max 9 ms", "busy programs"},
		{regular[:3], true, "3 while flushing", ""},
	} {
		f := judgePauses(&measurement{pauses: c.pauses, took: 5 * time.Second}, c.limited)
		if !strings.HasPrefix(f.Detail, c.detail) || !strings.Contains(f.Remedy, c.remedy) ||
			(f.Status == OK) != (c.remedy == "") {
			t.Errorf("%+v: want %q and %q", f, c.detail, c.remedy)
		}
	}
}
