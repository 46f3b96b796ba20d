package ring

import (
	"errors"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// hasCachestat reports whether cachestat(2) works. It came with Linux 6.5, and a seccomp filter may refuse it.
var hasCachestat = sync.OnceValue(func() bool {
	const notOpen = 1<<32 - 1
	return errors.Is(unix.Cachestat(notOpen, &unix.CachestatRange{}, &unix.Cachestat_t{}, 0), unix.EBADF)
})

// canUseCachestat reports whether Cached can run on the owner's thread. Otherwise a worker maps the file, which can wait
// for the file system's journal. On overlayfs, cachestat finds nothing, because the pages belong to the file beneath.
func (r *Ring) canUseCachestat() bool { return hasCachestat() && !r.usesOverlay.Load() }

func isOnOverlay(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && st.Type == unix.OVERLAYFS_SUPER_MAGIC
}

// runCachestat runs an operation of the kind Cached without blocking, and fills in its result.
func runCachestat(op *Op) {
	var err error
	op.Size, err = cachedBytes(op.FD, op.Off, op.Size)
	if err != nil {
		op.Err = opError(op, err)
	}
}

func cachedBytes(fd int, off, size int64) (int64, error) {
	var st unix.Cachestat_t
	err := unix.Cachestat(uint(fd), &unix.CachestatRange{Off: uint64(off), Len: uint64(size)}, &st, 0)
	switch {
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EPERM):
		// The kernel does not tell for this file system, or for a file that the process may not write.
		return size, nil
	case err != nil:
		return 0, err
	case st.Dirty+st.Writeback > 0:
		return size, nil
	}
	return min(int64(st.Cache)*int64(os.Getpagesize()), size), nil
}

// residentBytes is cachedBytes without cachestat. It maps the range for mincore(2), and touches none of its pages. A
// nonblocking read would not do, because it starts the readahead that fills the cache.
func residentBytes(fd int, off, size int64) (int64, error) {
	if size == 0 {
		return 0, nil
	}
	page := int64(os.Getpagesize())
	start := off &^ (page - 1)
	mapped, err := unix.Mmap(fd, start, int(off+size-start), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return 0, err
	}
	pages := make([]byte, (int64(len(mapped))+page-1)/page)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)),
		uintptr(unsafe.Pointer(&pages[0])))
	if err := unix.Munmap(mapped); err != nil || errno != 0 {
		return size, err // the kernel cannot say
	}
	var resident int64
	for _, state := range pages {
		resident += int64(state&1) * page
	}
	return min(resident, size), nil
}

// uncache implements the kind Uncache.
func uncache(fd int, off, size int64) error {
	if size == 0 {
		return unix.Fadvise(fd, off, 0, unix.FADV_DONTNEED)
	}
	// The kernel spares a page that the range ends in, except at the end of the file. An append would then have to
	// read that page back.
	end := (off + size) &^ int64(os.Getpagesize()-1)
	if end <= off {
		return nil
	}
	return unix.Fadvise(fd, off, end-off, unix.FADV_DONTNEED)
}
