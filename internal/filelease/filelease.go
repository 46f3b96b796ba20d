// Package filelease finds out from the kernel whether others have a file open, by asking for a lease on it
// (fcntl(2), F_SETLEASE). That needs the file's owner or CAP_LEASE.
//
// While a lease is held, a conflicting open waits and raises SIGIO in this process, which Go programs ignore.
package filelease

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

// TakeExclusive fails if the file is open or mapped elsewhere, or if the kernel cannot tell. Otherwise nobody can open
// it until fd is closed.
func TakeExclusive(fd int) error { return take(fd, unix.F_WRLCK) }

// HasWriter reports whether a file is open for writing. A request in the kernel keeps its file open, even after its
// process has exited. fd must be read-only. An error means that the kernel cannot tell.
func HasWriter(fd int) (bool, error) {
	switch err := take(fd, unix.F_RDLCK); {
	case errors.Is(err, unix.EAGAIN):
		return true, nil
	case err != nil:
		return false, err
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	return false, err
}

func take(fd, lease int) error {
	var st unix.Statfs_t
	if err := unix.Fstatfs(fd, &st); err != nil {
		return err
	}
	if !seesAllUsers(uint32(st.Type)) {
		return fmt.Errorf("leases prove nothing on a file system of type %#x: %w", st.Type, errors.ErrUnsupported)
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, lease)
	return err
}

// seesAllUsers reports whether a lease conflicts with every other user of a file. That holds only for local file
// systems that are not stacked on another. Overlayfs grants one although the file beneath is mapped, or open through
// another mount, and NFS refuses one although nobody has the file.
func seesAllUsers(magic uint32) bool {
	switch magic {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
		unix.BCACHEFS_SUPER_MAGIC, unix.TMPFS_MAGIC, zfsMagic:
		return true
	default:
		return false
	}
}
