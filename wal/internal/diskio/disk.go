package diskio

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/mortarmq/mortarmq/ring"
)

// NotExist reports whether an operation failed because the file does not exist.
func NotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// NoSpace reports whether an operation failed for lack of space, which leaves everything as it was.
func NoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// NoFiles reports whether an operation failed for lack of file descriptors.
func NoFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Disk is the asynchronous disk that the storage packages use. Completions run on the goroutine that polls or waits.
// *ring.Ring and the simulated disk implement it.
type Disk interface {
	// Submit starts op, under the ownership rules of ring.Op. It never blocks. Errors are reported in op.Err.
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
