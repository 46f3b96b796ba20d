package outlet

import (
	"io"
	"os"

	"golang.org/x/sys/windows"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// errCannotFlush is the error of a handle that has nothing to flush.
const errCannotFlush = windows.ERROR_INVALID_FUNCTION

// newPipeBuffer relies on FlushFileBuffers, which waits until a pipe's reader has read everything.
func newPipeBuffer(f *os.File, _ bool) buffer { return &flushedBuffer{file: f} }

func wakeWhenEmpty(*os.File) (restore func()) { return func() {} }

// ReaderGone reports whether w is a pipe whose reader has exited.
func ReaderGone(w io.Writer) bool {
	_, err := w.Write(nil)
	return invocation.BrokenPipe(err)
}
