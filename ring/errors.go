package ring

import (
	"errors"
	"fmt"
	"strconv"
)

// ErrClosed is the error of operations submitted to a ring that is closing or closed.
var ErrClosed = errors.New("ring is closed")

// OpError says which operation on which file failed and why. It unwraps to the cause, normally a syscall.Errno, so
// that errors.Is with fs.ErrNotExist, fs.ErrExist or unix.ENOSPC works.
type OpError struct {
	Kind Kind
	// Path is the file of an operation that names one, and is otherwise empty. Path2 is the new path of a Rename or
	// Link.
	Path  string
	Path2 string
	// FD is the file for operations without a path.
	FD int
	// Off and Len are the range in bytes, for operations that have one.
	Off int64
	Len int64
	Err error
}

// Error implements error.
func (e *OpError) Error() string {
	subject := "fd " + strconv.Itoa(e.FD)
	if e.Path != "" {
		subject = e.Path
	}
	if e.Path2 != "" && e.Kind != Mkdir {
		subject += " to " + e.Path2
	}
	if e.Kind.hasByteRange() {
		return fmt.Sprintf("%v %s, %d bytes at offset %d: %v", e.Kind, subject, e.Len, e.Off, e.Err)
	}
	return fmt.Sprintf("%v %s: %v", e.Kind, subject, e.Err)
}

// Unwrap returns the cause.
func (e *OpError) Unwrap() error { return e.Err }

// opError returns an *OpError for op. cause must not be nil.
func opError(op *Op, cause error) error {
	e := &OpError{Kind: op.Kind, Path: op.Path, Path2: op.Path2, FD: op.FD, Off: op.Off, Len: int64(len(op.Buf)), Err: cause}
	if op.Kind == Allocate {
		e.Len = op.Size
	}
	return e
}

var kindNames = [...]string{
	Read: "read", Write: "write", WriteSync: "write-sync", Sync: "sync", Open: "open", Close: "close",
	Allocate: "allocate", Truncate: "truncate", Rename: "rename", Remove: "remove", Mkdir: "mkdir",
	SyncDir: "sync-dir", ReadDir: "read-dir", Stat: "stat", Cached: "cached", Uncache: "uncache", StatFS: "stat-fs",
	Link: "link", Freeable: "freeable", Shrink: "shrink",
}

// String returns the kind's name as used in error messages.
func (k Kind) String() string {
	if k.valid() {
		return kindNames[k]
	}
	return "kind(" + strconv.Itoa(int(k)) + ")"
}

func (k Kind) valid() bool { return k >= Read && k <= Shrink }

// isDataOp reports whether k is a data operation, which goes through io_uring if that is in use.
func (k Kind) isDataOp() bool { return k >= Read && k <= Sync }

// hasByteRange reports whether operations of kind k have an offset and a length.
func (k Kind) hasByteRange() bool { return k == Read || k == Write || k == WriteSync || k == Allocate }
