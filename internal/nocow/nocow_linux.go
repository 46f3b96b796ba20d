// Package nocow makes files overwritable on a full disk. A preallocated file normally is, but overwriting needs new blocks where the file
// system is copy-on-write (btrfs), or where the file shares its extents with a reflink copy or a snapshot (btrfs, XFS).
package nocow

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// From linux/fs.h, linux/fiemap.h and statfs(2) of ZFS; x/sys/unix does not define them.
const (
	flagNoCOW    = 0x00800000
	ioctlFiemap  = 0xC020660B
	extentShared = 0x2000
	zfsMagic     = 0x2FC12FC1
)

// ErrUnsupported means that the file system copies on write and this package cannot turn that off.
var ErrUnsupported = errors.New("copy-on-write cannot be turned off on this file system")

// Set turns copy-on-write off for an empty file on btrfs. It does nothing on other file systems.
func Set(fd int) error {
	flags, cow, err := btrfsFlags(fd)
	if err != nil || !cow {
		return err
	}
	return unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags|flagNoCOW))
}

// Ensure replaces the file at path by a private copy without copy-on-write if it needs one, and reports whether it did. The copy is made
// only if reserve bytes stay free. Nobody may have the file open. After an error or a crash, path has the same content as before.
// For a directory Ensure only checks for ErrUnsupported.
func Ensure(path string, reserve int64) (replaced bool, err error) {
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return false, err
	}
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	fd := int(f.Fd())
	var disk unix.Statfs_t
	var st unix.Stat_t
	if err := errors.Join(unix.Fstatfs(fd, &disk), unix.Fstat(fd, &st)); err != nil {
		return false, err
	}
	if kind := uint32(disk.Type); kind == zfsMagic || kind == unix.BCACHEFS_SUPER_MAGIC {
		return false, ErrUnsupported
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return false, nil
	}
	_, cow, err := btrfsFlags(fd)
	if err == nil && !cow {
		cow, err = sharesExtents(fd)
	}
	if err != nil || !cow {
		return false, err
	}
	if free := int64(disk.Bavail) * disk.Bsize; free < st.Size+reserve {
		return false, fmt.Errorf("rewriting the file needs %d free bytes, but the disk has %d: %w", st.Size+reserve, free, unix.ENOSPC)
	}
	err = replace(f, &st)
	return err == nil, err
}

// btrfsFlags returns the inode flags of a file on btrfs, and whether they leave copy-on-write on.
func btrfsFlags(fd int) (flags uint32, cow bool, err error) {
	var disk unix.Statfs_t
	if err := unix.Fstatfs(fd, &disk); err != nil || uint32(disk.Type) != unix.BTRFS_SUPER_MAGIC {
		return 0, false, err
	}
	flags, err = unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
	return flags, flags&flagNoCOW == 0, err
}

// fiemap is struct fiemap with room for one batch of extents.
type fiemap struct {
	start, length       uint64
	_, mapped, count, _ uint32
	extents             [128]struct {
		logical, _, length, _, _ uint64
		flags, _, _, _           uint32
	}
}

// sharesExtents reports whether any block of the file also belongs to another file or a snapshot.
func sharesExtents(fd int) (bool, error) {
	for start := uint64(0); ; {
		m := fiemap{start: start, length: math.MaxInt64 - start}
		m.count = uint32(len(m.extents))
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), ioctlFiemap, uintptr(unsafe.Pointer(&m)))
		if errno == unix.EOPNOTSUPP || errno == unix.ENOTTY {
			return false, nil
		}
		if errno != 0 {
			return false, fmt.Errorf("list extents: %w", errno)
		}
		for _, e := range m.extents[:m.mapped] {
			if e.flags&extentShared != 0 {
				return true, nil
			}
			start = e.logical + e.length
		}
		if m.mapped < m.count {
			return false, nil
		}
	}
}

// replace atomically swaps src for a copy. btrfs accepts the flag only on an empty file and has no call to unshare extents.
func replace(src *os.File, st *unix.Stat_t) error {
	tmp := src.Name() + ".tmp"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	dst, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = errors.Join(fill(dst, src, st), dst.Close()); err == nil {
		err = os.Rename(tmp, src.Name())
	}
	if err != nil {
		return errors.Join(err, os.Remove(tmp))
	}
	dir, err := os.Open(filepath.Dir(tmp))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// fill gives dst the owner, mode and content of src, durably.
func fill(dst, src *os.File, st *unix.Stat_t) error {
	if err := Set(int(dst.Fd())); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	if err := errors.Join(dst.Chown(int(st.Uid), int(st.Gid)), dst.Chmod(fs.FileMode(st.Mode).Perm())); err != nil {
		return err
	}
	// The wrappers keep io from using copy_file_range, which would share the extents again.
	if _, err := io.CopyBuffer(struct{ io.Writer }{dst}, struct{ io.Reader }{src}, make([]byte, 1<<20)); err != nil {
		return err
	}
	if err := dst.Sync(); err != nil {
		return err
	}
	return unix.Fadvise(int(dst.Fd()), 0, 0, unix.FADV_DONTNEED) // the journal uses direct I/O
}
