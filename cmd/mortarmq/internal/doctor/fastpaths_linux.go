package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/filelease"
)

const fastPathsCheck = "fast_paths"

// fastPath is something that the broker uses if the host has it, and otherwise does without.
type fastPath struct {
	name string
	// works tries it, usually on a file with one block in the page cache.
	works func(probe *os.File) bool
	// loss says what happens without it.
	loss, remedy string
}

const localFileSystemRemedy = "Put data_dir on ext4 or XFS."

// fastPaths lists them all but io_uring, which has its own check. root is the root of the host's file system.
func fastPaths(root fs.FS) []fastPath {
	return []fastPath{
		{"cachestat", hasCachestat, "backlogs take more CPU time",
			"Use Linux 6.5 or later without overlayfs, and allow cachestat in the seccomp profile."},
		{"direct I/O", hasDirectIO, "all reads and writes fill the page cache", localFileSystemRemedy},
		{"fallocate", hasFallocate, "large runs are written twice", localFileSystemRemedy},
		{"hard links", hasHardLinks, "large runs are written twice", localFileSystemRemedy},
		{"file leases", hasLeases, "removing large files can stall commits",
			"Put data_dir on ext4 or XFS, and set the sysctl fs.leases-enable to 1."},
		{"4 KiB pages", func(*os.File) bool { return os.Getpagesize() == flushBlock },
			"segments go through the page cache, and are removed whole", "Use a kernel with pages of 4 KiB."},
		{"huge pages", func(*os.File) bool { return hasHugePages(root) }, "large reads and writes are slower",
			"Write madvise to /" + hugePagesSetting + "."},
	}
}

// checkFastPaths tries each fast path on a temporary file in dir.
func checkFastPaths(dir string) Finding {
	probe, err := os.CreateTemp(dir, ".mortarmq-doctor-*")
	if err == nil {
		defer os.Remove(probe.Name())
		defer probe.Close()
		_, err = probe.Write(make([]byte, flushBlock))
	}
	if err != nil {
		return Finding{fastPathsCheck, Warning, fmt.Sprintf("not checked: %v", err), judgeWriteError(err).Remedy}
	}
	return judgeFastPaths(fastPaths(os.DirFS("/")), probe)
}

func judgeFastPaths(paths []fastPath, probe *os.File) Finding {
	var present, missing []string
	remedies := ""
	for _, p := range paths {
		if p.works(probe) {
			present = append(present, p.name)
			continue
		}
		missing = append(missing, fmt.Sprintf("no %s: %s", p.name, p.loss))
		if !strings.Contains(remedies, p.remedy) {
			remedies += " " + p.remedy
		}
	}
	if len(missing) == 0 {
		return Finding{fastPathsCheck, OK, strings.Join(present, ", "), ""}
	}
	return Finding{fastPathsCheck, Warning, strings.Join(missing, "; "), strings.TrimSpace(remedies)}
}

// hasCachestat also requires the right result, because an overlay's files always appear to be uncached.
func hasCachestat(probe *os.File) bool {
	var st unix.Cachestat_t
	return unix.Cachestat(uint(probe.Fd()), &unix.CachestatRange{}, &st, 0) == nil && st.Cache > 0
}

// hasDirectIO reads a block, because a file system may accept O_DIRECT and refuse that alignment.
func hasDirectIO(probe *os.File) bool {
	f, err := os.OpenFile(probe.Name(), os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return false
	}
	block, err := unix.Mmap(-1, 0, flushBlock, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err == nil {
		_, err = f.Read(block)
		err = errors.Join(err, unix.Munmap(block))
	}
	return errors.Join(err, f.Close()) == nil
}

func hasFallocate(probe *os.File) bool {
	return !errors.Is(unix.Fallocate(int(probe.Fd()), 0, 0, flushBlock), errors.ErrUnsupported)
}

func hasHardLinks(probe *os.File) bool {
	link := probe.Name() + ".link"
	return os.Link(probe.Name(), link) == nil && os.Remove(link) == nil
}

// hasLeases counts a lease that is refused because another program has opened the probe.
func hasLeases(probe *os.File) bool {
	err := filelease.TakeExclusive(int(probe.Fd()))
	return err == nil || errors.Is(err, unix.EAGAIN)
}

const hugePagesSetting = "sys/kernel/mm/transparent_hugepage/enabled"

func hasHugePages(root fs.FS) bool {
	setting, err := fs.ReadFile(root, hugePagesSetting)
	return err == nil && !strings.Contains(string(setting), "[never]")
}
