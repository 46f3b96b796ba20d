package wal

import (
	"errors"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Lender makes the descriptors of FileRanges. A disk needs its own unless its descriptors are the operating system's.
type Lender interface {
	// Duplicate returns a descriptor of the same file that stays valid until Return, which any goroutine may call.
	Duplicate(fd int) (int, error)
	Return(fd int)
	// ReadCached reads at an offset. It fails rather than wait for the disk, if it can tell.
	ReadCached(fd int, b []byte, off int64) (int, error)
	// MinRange is the size in bytes from which sending a range from its file is cheaper than reading it.
	MinRange() int64
}

// osLender is the Lender of real files.
type osLender struct{}

func (osLender) Duplicate(fd int) (int, error) {
	return unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
}

func (osLender) Return(fd int)   { _ = unix.Close(fd) } // nothing was written through it
func (osLender) MinRange() int64 { return format.IndexBlock }

func (osLender) ReadCached(fd int, b []byte, off int64) (int, error) {
	n, err := unix.Preadv2(fd, [][]byte{b}, off, unix.RWF_NOWAIT)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return unix.Pread(fd, b, off)
	}
	return n, err
}

// sharedFD is the descriptor that the ranges of one segment share. The last of them closes it.
type sharedFD struct {
	seg       *segment
	fd        int
	lender    Lender
	rangeRefs atomic.Int32
}

// share adds a range, unless the descriptor has been closed.
func (f *sharedFD) share() bool {
	for n := f.rangeRefs.Load(); n > 0; n = f.rangeRefs.Load() {
		if f.rangeRefs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

func (f *sharedFD) release() {
	if f.rangeRefs.Add(-1) == 0 {
		f.lender.Return(f.fd)
	}
}

// sharedFDs are the descriptors that a store has duplicated for FileRanges. It belongs to the store's goroutine.
type sharedFDs []*sharedFD

// acquire returns the descriptor for another range of an open segment, or nil if there is none to spare.
func (l *sharedFDs) acquire(seg *segment, lender Lender, limit int) *sharedFD {
	for _, f := range *l {
		if f.seg == seg && f.share() {
			return f
		}
	}
	if *l = slices.DeleteFunc(*l, func(f *sharedFD) bool { return f.rangeRefs.Load() == 0 }); len(*l) >= limit {
		return nil
	}
	fd, err := lender.Duplicate(seg.fd)
	if err != nil {
		return nil
	}
	f := &sharedFD{seg: seg, fd: fd, lender: lender}
	f.rangeRefs.Store(1)
	*l = append(*l, f)
	return f
}
