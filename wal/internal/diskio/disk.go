package diskio

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/mortarmq/mortarmq/ring"
)

// NotExist tells whether an operation failed because the file isn't there.
func NotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// NoSpace tells whether an operation failed for lack of space, which leaves everything as it was.
func NoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// NoFiles reports whether an operation failed for lack of file descriptors.
func NoFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Disk is all that this package needs of a disk. Operations complete on the goroutine that calls Wait (or its owner's
// Poll); *ring.Ring is one, the simulated disk another.
type Disk interface {
	// Submit starts op; ownership rules are those of ring.Op. It never blocks and never fails: errors come in op.Err.
	Submit(op *ring.Op)
	// Poll runs the Done of every operation that has completed, without blocking, and returns their number.
	Poll() int
}

// Waiter is a Disk whose owner may block for completions; recovery and clean shutdown need it.
type Waiter interface {
	Disk
	// WaitOne blocks until at least one operation has completed and its Done has run.
	WaitOne() error
}

// NoLinks reports whether a link failed because the file system has no hard links.
func NoLinks(err error) bool {
	return errors.Is(err, syscall.EPERM) || errors.Is(err, errors.ErrUnsupported)
}
