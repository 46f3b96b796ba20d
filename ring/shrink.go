package ring

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/filelease"
)

// ShrinkAlignment is a multiple of MinShrinkAlignment, so Shrink accepts its multiples too.
const ShrinkAlignment = 4 << 20

// MinShrinkAlignment is the multiple of bytes to which Shrink truncates.
//
// A socket can refer to a file's cached pages long after sendfile has returned and the file was closed. Truncation
// leaves the pages that it drops intact, as unlinking does, but zeroes the rest of a folio that the new end divides.
// With pages of 4 KiB, folios have at most 2 MiB and are aligned to their size, so none is divided.
const MinShrinkAlignment = 2 << 20

// freeableBytes implements the kind Freeable.
func freeableBytes(path string) (int64, error) {
	var st unix.Stat_t
	if err := retryOnEINTR(func() error { return unix.Lstat(path, &st) }); err != nil || !hasOneName(&st) {
		return 0, err
	}
	return st.Size, nil
}

func hasOneName(st *unix.Stat_t) bool { return st.Mode&unix.S_IFMT == unix.S_IFREG && st.Nlink == 1 }

// shrink implements the kind Shrink.
func shrink(path string, size int64) (err error) {
	if size%MinShrinkAlignment != 0 {
		return unix.EINVAL
	}
	if os.Getpagesize() != BlockSize {
		return errors.ErrUnsupported // folios may exceed MinShrinkAlignment
	}
	fd, err := openWithRetry(path, unix.O_WRONLY|unix.O_CLOEXEC|unix.O_NOFOLLOW|unix.O_NONBLOCK)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	if err := filelease.TakeExclusive(fd); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if !hasOneName(&st) {
		return unix.EMLINK
	}
	if err := retryOnEINTR(func() error { return unix.Ftruncate(fd, min(size, st.Size)) }); err != nil {
		return err
	}
	// A journaling file system discards blocks when it commits. Without a flush it would gather many steps into one.
	return unix.Fdatasync(fd)
}
