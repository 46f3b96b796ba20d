package memlimit

import (
	"fmt"
	"math"
	"os"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
)

// ReadHost returns the memory that this process may use.
func ReadHost() Host {
	h := Host{Installed: math.MaxInt64}
	h.Cgroup, _ = cgroup.MemoryLimit(os.DirFS("/")) // the files that could be read are the best guess
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) == nil {
		h.Installed = int64(info.Totalram) * int64(info.Unit)
	}
	return h
}

// ResidentBytes returns the memory that this process occupies, or 0 if that is unknown.
func ResidentBytes() int64 {
	text, _ := os.ReadFile("/proc/self/statm")
	var size, pages int64
	_, _ = fmt.Sscan(string(text), &size, &pages)
	return pages * int64(os.Getpagesize())
}
