// Package outlet tracks how much of a command's output is out of its hands, so that messages are acknowledged only
// then. A successful write is not enough: it leaves the bytes in a buffer of the kernel.
//
//	pipe or socket                  the reader has read them
//	file or block device            they are flushed
//	terminal, /dev/null, all else   they are written
//
// Over TCP, bytes count as read when they have reached the other host. macOS cannot tell what is left in a local socket
// or a named pipe, so there they count when they are written.
package outlet

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"sync/atomic"
	"time"
)

// unknown is the number of pending bytes when none can be proved to have left.
const unknown = math.MaxInt64

// buffer is where the kernel keeps bytes that have been written.
type buffer interface {
	// pending returns an upper bound on how many of the bytes that were written before the call are still there. After
	// an error, no more will leave.
	pending() (int64, error)
	// wait returns after the timeout, or earlier if there is news for pending.
	wait(timeout time.Duration)
}

// Outlet is a writer that knows how much of its output has been taken. One goroutine may write while another calls
// Taken and Wait.
type Outlet struct {
	w       io.Writer
	buffer  buffer
	pipe    *os.File // nil unless w is a pipe or a socket
	written atomic.Int64
	taken   int64
}

// New returns an Outlet that writes to w.
func New(w io.Writer) *Outlet {
	o := &Outlet{w: w, buffer: noBuffer{}}
	f, ok := w.(*os.File)
	if !ok {
		return o
	}
	info, err := f.Stat()
	if err != nil {
		return o // writing will report the cause
	}
	switch kind := info.Mode().Type(); kind {
	case 0, fs.ModeDevice:
		o.buffer = &flushedBuffer{file: f}
	case fs.ModeNamedPipe, fs.ModeSocket:
		o.buffer, o.pipe = newPipeBuffer(f, kind == fs.ModeSocket), f
	default: // a terminal has shown what was written to it
	}
	return o
}

// IsPipe reports whether another process reads the output through a pipe or a socket.
func (o *Outlet) IsPipe() bool { return o.pipe != nil }

// Write implements io.Writer.
func (o *Outlet) Write(p []byte) (int, error) {
	n, err := o.w.Write(p)
	o.written.Add(int64(n))
	return n, err
}

// Written returns how many bytes have been written.
func (o *Outlet) Written() int64 { return o.written.Load() }

// Taken returns how many of the written bytes have been taken. It flushes a file. The count is valid with an error too,
// which means that the rest will not be taken. It may be too low while a write is in progress.
func (o *Outlet) Taken() (int64, error) {
	written := o.written.Load() // first, so that a concurrent write can only lower the result
	pending, err := o.buffer.pending()
	o.taken = max(o.taken, written-pending)
	return o.taken, err
}

// Wait pauses between calls of Taken, for at most the timeout.
func (o *Outlet) Wait(timeout time.Duration) { o.buffer.wait(timeout) }

// WakeWhenEmpty makes Wait return as soon as a pipe is empty, on systems that allow it. That slows large writes, so it
// suits a writer that waits for each message to be taken. The caller calls restore when it is done.
func (o *Outlet) WakeWhenEmpty() (restore func()) {
	if o.pipe == nil {
		return func() {}
	}
	return wakeWhenEmpty(o.pipe)
}

// noBuffer is the buffer of an output that takes bytes as they are written.
type noBuffer struct{}

func (noBuffer) pending() (int64, error) { return 0, nil }
func (noBuffer) wait(time.Duration)      {}

// flushedBuffer is a buffer that a flush empties.
type flushedBuffer struct {
	noBuffer
	file interface{ Sync() error }
	// err is sticky, because the kernel reports lost data once and then lets later flushes succeed.
	err error
}

func (b *flushedBuffer) pending() (int64, error) {
	if b.err == nil {
		err := b.file.Sync()
		if err == nil || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, errCannotFlush) {
			return 0, nil
		}
		b.err = err
	}
	return unknown, b.err
}
