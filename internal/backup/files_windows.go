package backup

import (
	"os"

	"golang.org/x/sys/windows"
)

// lockFile takes an exclusive lock, without waiting, until f is closed.
func lockFile(f *os.File) error {
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	return windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, new(windows.Overlapped))
}

// syncDir only closes a directory that was just opened: Windows cannot flush one.
func syncDir(dir *os.File, err error) error {
	if err != nil {
		return err
	}
	return dir.Close()
}
