package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
)

// wantedFiles is the open-file limit below which connections and partitions become scarce.
const wantedFiles = 65536

// Run checks the host, this process's limits, and the file system that holds dir, whose flushes it times for d.
func Run(ctx context.Context, dir string, d time.Duration) []Finding {
	root := os.DirFS("/")
	var files unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // fails only for an invalid argument
	quota := checkCPUQuota(root)
	return append([]Finding{
		judgeUring(root, probeUring()),
		judgeOpenFiles(files.Max), // the broker raises its soft limit to the hard one
		quota,
	}, checkStorage(ctx, dir, d, quota.Status != OK)...)
}

// probeUring asks the kernel directly, because this program may be built without the broker's io_uring backend.
func probeUring() error {
	var params [30]uint32 // struct io_uring_params
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 1, uintptr(unsafe.Pointer(&params)), 0)
	if errno != 0 {
		return errno
	}
	return unix.Close(int(fd))
}

func judgeUring(root fs.FS, probe error) Finding {
	setting := func(name string) string {
		text, _ := fs.ReadFile(root, "proc/sys/kernel/"+name) // older kernels lack some
		return strings.TrimSpace(string(text))
	}
	release, disabled := setting("osrelease"), setting("io_uring_disabled")
	var major, minor int
	_, unknown := fmt.Sscanf(release, "%d.%d", &major, &minor)
	f := Finding{Check: "io_uring", Status: Warning, Detail: fmt.Sprintf("unavailable (%v); the broker uses slower system calls", probe)}
	switch {
	case unknown == nil && (major < 5 || (major == 5 && minor < 13)):
		f.Detail, f.Remedy = "Linux "+release+" is too old; the broker uses slower system calls", "Upgrade to Linux 5.13 or later, preferably 6.1."
	case probe == nil:
		f.Status, f.Detail = OK, "available on Linux "+release
	case disabled == "1" || disabled == "2":
		f.Remedy = "Run 'sysctl kernel.io_uring_disabled=0', or set it to 1 and add the broker's user to kernel.io_uring_group."
	case errors.Is(probe, unix.ENOMEM):
		f.Remedy = "Raise the locked-memory limit (LimitMEMLOCK= or ulimit -l)."
	default:
		f.Remedy = "Allow io_uring_setup, io_uring_enter and io_uring_register in the seccomp profile, and use a kernel with CONFIG_IO_URING."
	}
	return f
}

func judgeOpenFiles(limit uint64) Finding {
	f := Finding{Check: "open_files", Status: OK, Detail: fmt.Sprintf("the limit is %d", limit)}
	if limit < wantedFiles {
		f.Status = Warning
		f.Remedy = fmt.Sprintf("Raise it to at least %d (LimitNOFILE=, --ulimit nofile or limits.conf); it caps connections and open segments.", wantedFiles)
	}
	return f
}

func checkCPUQuota(root fs.FS) Finding {
	q, limited := cgroup.CPUQuota(root)
	if !limited {
		return Finding{Check: "cpu_quota", Status: OK, Detail: "no cgroup v2 quota"}
	}
	return Finding{
		Check: "cpu_quota", Status: Warning, Detail: fmt.Sprintf("%.3g CPUs in cgroup %s; throttling can stall the broker for up to %v", q.Processors(), q.Group, q.Period),
		Remedy: "Remove the limit (limits.cpu, CPUQuota= or --cpus), and use a CPU request or weight instead.",
	}
}
