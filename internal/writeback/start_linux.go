package writeback

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// start waits for the writeback that it last started, and starts that of the bytes written since. It makes
// nothing durable. Its errors count, because the kernel reports a failed write only once.
func start(f *os.File) error {
	err := unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, unix.EPERM) { // EPERM comes from a seccomp filter
		return nil
	}
	return err
}
