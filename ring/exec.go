package ring

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/nocow"
)

const (
	// maxTransferBytes is the most bytes one system call is asked to move. The kernel stops at 2 GiB less a page.
	maxTransferBytes = 1 << 30
	// maxRetries is how often an operation is retried after EINTR or EAGAIN before it fails with that error.
	maxRetries = 128

	fileMode = 0o640
	dirMode  = 0o750
)

// nextTransferRange returns where the next transfer of a data operation starts, relative to Off and Buf, and its
// length.
//
// A short read resumes at a block boundary, even if that repeats some bytes. A direct read at an unaligned end of file
// would fail instead of reporting that the file ends.
func (op *Op) nextTransferRange() (start, length int) {
	start = op.transferredBytes
	if op.Kind == Read {
		start &^= BlockSize - 1
	}
	if op.isBufferedWrite() {
		return start, min(len(op.Buf)-start, bytesBetweenYields)
	}
	return start, min(len(op.Buf)-start, maxTransferBytes)
}

// recordTransfer records the result of a transfer that began at start: n bytes moved, or err. It reports whether the
// operation has ended. If not, the caller transfers the next part.
func (op *Op) recordTransfer(start, n int, err error) (ended bool) {
	switch {
	case err == nil:
	case op.Kind != Sync && (errors.Is(err, unix.EINTR) || errors.Is(err, unix.EAGAIN)) && op.retries < maxRetries:
		// Nothing was transferred, so try again. A flush is never retried: the kernel reports a failed flush only once,
		// so a second attempt could succeed although data was lost.
		op.retries++
		return false
	default:
		op.N = op.transferredBytes
		op.Err = opError(op, err)
		return true
	}
	if op.Kind == Sync {
		return true
	}
	moved := start+n > op.transferredBytes
	op.transferredBytes = max(op.transferredBytes, start+n)
	op.N = op.transferredBytes
	switch {
	case op.transferredBytes == len(op.Buf):
		return true
	case moved:
		return false
	case op.Kind != Read:
		op.Err = opError(op, io.ErrShortWrite)
	}
	return true // a read that got nothing new is at the end of the file
}

// runDataOp runs a data operation with ordinary system calls and fills in its result.
func runDataOp(op *Op, c *counters) {
	if modelBuild && op.Kind.flushes() {
		modelTransfer(op, c, modelFlushTime)
		return
	}
	for {
		start, length := op.nextTransferRange()
		buf := op.Buf[start : start+length]
		off := op.Off + int64(start)
		var n int
		var err error
		c.syscalls.Add(1)
		switch op.Kind {
		case Read:
			n, err = unix.Pread(op.FD, buf, off)
		case Write:
			n, err = unix.Pwrite(op.FD, buf, off)
		case WriteSync:
			n, err = pwriteSync(op.FD, buf, off)
		default:
			err = unix.Fdatasync(op.FD)
		}
		if op.recordTransfer(start, n, err) {
			return
		}
		if op.isBufferedWrite() {
			Yield()
		}
	}
}

// pwriteSync writes buf at off and makes it durable. It takes one system call if the kernel supports RWF_DSYNC.
func pwriteSync(fd int, buf []byte, off int64) (int, error) {
	vec := [1][]byte{buf}
	n, err := unix.Pwritev2(fd, vec[:], off, unix.RWF_DSYNC)
	if !errors.Is(err, unix.ENOSYS) && !errors.Is(err, unix.EOPNOTSUPP) {
		return n, err
	}
	n, err = unix.Pwrite(fd, buf, off)
	if err != nil {
		return n, err
	}
	return n, unix.Fdatasync(fd)
}

// runFileSystemOp runs a file-system operation and fills in its result. It calls refused if the file system does not
// support O_DIRECT.
func runFileSystemOp(op *Op, refused func(path string)) {
	var err error
	switch op.Kind {
	case Open:
		op.FD, op.Direct, err = open(op.Path, op.Flags, refused)
	case Close:
		// Do not retry after EINTR, because Linux has closed the descriptor anyway.
		err = unix.Close(op.FD)
	case Allocate:
		err = retryOnEINTR(func() error { return unix.Fallocate(op.FD, 0, op.Off, op.Size) })
	case Truncate:
		err = retryOnEINTR(func() error { return unix.Ftruncate(op.FD, op.Size) })
	case Rename:
		err = unix.Rename(op.Path, op.Path2)
	case Link:
		err = unix.Link(op.Path, op.Path2)
	case Remove:
		err = remove(op.Path)
	case Freeable:
		op.Size, err = freeableBytes(op.Path)
	case Shrink:
		err = shrink(op.Path, op.Size)
	case Mkdir:
		err = mkdir(op.Path, op.Path2)
	case SyncDir:
		err = syncDir(op.Path)
	case ReadDir:
		op.Names, err = readDir(op.Path)
	case Stat:
		op.Size, err = stat(op.Path, op.FD)
	case Cached:
		op.Size, err = residentBytes(op.FD, op.Off, op.Size)
	case Uncache:
		err = uncache(op.FD, op.Off, op.Size)
	case StatFS:
		op.Size, err = availableBytes(op.Path)
	default:
		err = unix.EINVAL
	}
	if err != nil {
		op.Err = opError(op, err)
	}
}

// open opens a file. For direct I/O it opens the file twice, first without O_DIRECT: an open that is refused because of
// that flag may already have created the file, and an exclusive retry would then fail. Setting the flag with fcntl
// would save the second open, but an overlay file system accepts that and then refuses the reads and writes.
func open(path string, flags OpenFlags, refused func(string)) (fd int, direct bool, err error) {
	mode := unix.O_CLOEXEC | unix.O_RDWR
	if flags&ReadOnly != 0 {
		mode = unix.O_CLOEXEC | unix.O_RDONLY
	}
	create := 0
	if flags&Create != 0 {
		create = unix.O_CREAT
		if flags&Exclusive != 0 {
			create |= unix.O_EXCL
		}
	}
	fd, err = openWithRetry(path, mode|create)
	if err == nil && flags&InPlace != 0 {
		_ = nocow.Set(fd) // best effort; the broker checks its files at every start and warns
	}
	if err == nil {
		// Updating the access time can wait for a stopped device, even when an event loop sends cached data. Only the
		// file's owner may turn that off.
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_NOATIME)
	}
	if err != nil || flags&Direct == 0 {
		return fd, false, err
	}
	if modelBuild {
		return fd, true, nil // direct I/O would add the real device's latency
	}
	if !blockSizeSuitsDirectIO(fd) {
		refused(path)
		return fd, false, nil
	}
	directFD, err := openWithRetry(path, mode|unix.O_DIRECT)
	switch {
	case err == nil:
		return directFD, true, unix.Close(fd)
	case errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP):
		refused(path)
		return fd, false, nil
	}
	return -1, false, errors.Join(err, unix.Close(fd))
}

func openWithRetry(path string, mode int) (fd int, err error) {
	err = retryOnEINTR(func() error {
		fd, err = unix.Open(path, mode, fileMode)
		return err
	})
	return fd, err
}

// blockSizeSuitsDirectIO reports whether BlockSize is enough alignment for direct I/O on fd. It assumes so if the
// kernel (before Linux 6.1) or the file system does not report its requirements.
func blockSizeSuitsDirectIO(fd int) bool {
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, &st)
	if err != nil || st.Mask&unix.STATX_DIOALIGN == 0 {
		return true
	}
	fits := func(align uint32) bool { return align != 0 && BlockSize%align == 0 }
	return fits(st.Dio_mem_align) && fits(st.Dio_offset_align)
}

func remove(path string) error {
	err := unix.Unlink(path)
	if !errors.Is(err, unix.EISDIR) && !errors.Is(err, unix.EPERM) {
		return err
	}
	dirErr := unix.Rmdir(path)
	if errors.Is(dirErr, unix.ENOTDIR) {
		return err
	}
	return dirErr
}

func syncDir(path string) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fsync(fd), unix.Close(fd))
}

func readDir(path string) ([]string, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	names, err := f.Readdirnames(-1)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	slices.Sort(names)
	return names, nil
}

func stat(path string, fd int) (int64, error) {
	var st unix.Stat_t
	err := retryOnEINTR(func() error {
		if path == "" {
			return unix.Fstat(fd, &st)
		}
		return unix.Stat(path, &st)
	})
	return st.Size, err
}

func availableBytes(path string) (int64, error) {
	var st unix.Statfs_t
	err := retryOnEINTR(func() error { return unix.Statfs(path, &st) })
	return int64(st.Bavail) * st.Frsize, err
}

// retryOnEINTR calls f, and retries up to maxRetries times while it returns EINTR.
func retryOnEINTR(f func() error) error {
	err := f()
	for i := 0; i < maxRetries && errors.Is(err, unix.EINTR); i++ {
		err = f()
	}
	return err
}

// mkdir creates path and its missing parents. If base is set, it never creates that parent, even if base disappears
// meanwhile.
func mkdir(path, base string) error {
	if base == "" {
		return os.MkdirAll(path, dirMode)
	}
	parent := filepath.Dir(path)
	if path == filepath.Clean(base) || path == parent {
		_, err := os.Stat(path)
		return err
	}
	if err := mkdir(parent, base); err != nil {
		return err
	}
	err := os.Mkdir(path, dirMode)
	if err != nil {
		if info, statErr := os.Stat(path); statErr == nil && info.IsDir() {
			return nil
		}
	}
	return err
}
