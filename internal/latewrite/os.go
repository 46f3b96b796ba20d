package latewrite

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/filelease"
)

const (
	// A wait is reported after firstReportAfter, and then every reportEvery.
	firstReportAfter = time.Second
	reportEvery      = 30 * time.Second
	// pollInterval is how often a file that cannot be drained is checked for a writer.
	pollInterval = 10 * time.Millisecond

	// openFlags keep an open from waiting for a pipe's other end, or for another program's lease.
	openFlags = unix.O_CLOEXEC | unix.O_NONBLOCK
)

// OS is the FS of real files.
type OS struct {
	// Slow, if set, is called now and then, on another goroutine, while the wait for one file takes long.
	Slow func(path string, waited time.Duration)
}

// Glob implements FS.
func (OS) Glob(dir, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // fails only for a malformed pattern
	for i, name := range names {
		names[i] = filepath.Join(dir, name)
	}
	return names
}

// Drain implements FS. Normally a lease shows at once that nobody has the file open for writing. Otherwise Drain calls
// fallocate, which waits for the file's direct writes. If that fails too, it waits until the writer has gone, provided
// that the kernel can tell.
func (o OS) Drain(path string) error {
	fd, err := open(path, unix.O_RDONLY)
	if isShortage(err) {
		return err
	}
	if err != nil {
		return nil //nolint:nilerr // recovery cannot read the file either, and knows what that means
	}
	defer unix.Close(fd)
	if busy, err := filelease.HasWriter(fd); err == nil && !busy {
		return nil
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return err
	}
	if inLowerLayer(fd) {
		return nil // nothing writes there, and opening the file for writing would copy it up
	}
	if o.Slow != nil {
		defer o.reportWhileSlow(path)()
	}
	if reallocate(path, &st) == nil {
		return nil
	}
	for hasWriter(fd) {
		time.Sleep(pollInterval)
	}
	return nil
}

// inLowerLayer reports whether a file is known to be only in a read-only layer of an overlay. No call asks that
// directly, but overlayfs refuses to deduplicate such a file with EPERM. It passes the request for any other file on to
// the upper file system, where deduplicating one byte with itself has no effect.
func inLowerLayer(fd int) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil || st.Type != unix.OVERLAYFS_SUPER_MAGIC {
		return false
	}
	request := unix.FileDedupeRange{Src_length: 1, Info: []unix.FileDedupeRangeInfo{{Dest_fd: int64(fd)}}}
	return unix.IoctlFileDedupeRange(fd, &request) == nil && request.Info[0].Status == -int32(unix.EPERM)
}

// reallocate allocates the blocks that a file already has. Before they allocate, or find the disk full, ext4 and XFS
// wait for all direct writes to the file, and btrfs for those in the range. The file keeps its size, because recovery
// takes a short file as proof of damage.
func reallocate(path string, st *unix.Stat_t) error {
	fd, err := open(path, unix.O_WRONLY)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, 0, max(st.Size, 1))
	}
	// Without a clock file, the journal's modification time says when the broker stopped. Only the owner may set it.
	_ = unix.UtimesNano(path, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, st.Mtim})
	return err
}

// HasWriter reports whether a file is known to be open for writing, by a process or by a write that has outlived one.
// It needs only read access, and changes nothing.
func HasWriter(path string) bool {
	fd, err := open(path, unix.O_RDONLY)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return hasWriter(fd)
}

func hasWriter(fd int) bool {
	busy, err := filelease.HasWriter(fd)
	return err == nil && busy
}

// reportWhileSlow calls Slow at intervals until stop is called.
func (o OS) reportWhileSlow(path string) (stop func()) {
	began := time.Now()
	ended, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for pause := firstReportAfter; ; pause = reportEvery {
			select {
			case <-ended:
				return
			case <-time.After(pause):
				o.Slow(path, time.Since(began).Round(time.Second))
			}
		}
	}()
	return func() {
		close(ended)
		<-stopped
	}
}

func open(path string, access int) (fd int, err error) {
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		fd, err = unix.Open(path, access|openFlags, 0)
	}
	return fd, err
}

// isShortage reports whether an open failed for a reason that may be gone when recovery opens the file.
func isShortage(err error) bool {
	return errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM)
}
