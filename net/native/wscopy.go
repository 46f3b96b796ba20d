package native

import (
	"cmp"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

type relayBuffer [relayBufferBytes]byte

var relayBuffers = sync.Pool{New: func() any { return new(relayBuffer) }}

// A chunkReader takes a buffer only once data arrives, so that an idle relay holds none.
type chunkReader interface {
	// readChunk returns either an error, or a buffer of relayBuffers and the number of bytes in it, which may be 0.
	readChunk() (*relayBuffer, int, error)
}

// copyStream copies until EOF or an error. writeFailed reports that the error came from the writer.
func copyStream(to io.Writer, from chunkReader) (writeFailed bool, err error) {
	for {
		buf, n, err := from.readChunk()
		if errors.Is(err, io.EOF) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		if n > 0 {
			_, err = to.Write(buf[:n])
		}
		relayBuffers.Put(buf)
		if err != nil {
			return true, err
		}
	}
}

// socketReader is the chunkReader of a relay's socket pair.
type socketReader struct {
	socket syscall.RawConn
	// boundTryRead is tryRead, which would be allocated for each read. The other fields are its results.
	boundTryRead func(fd uintptr) bool
	buf          *relayBuffer
	n            int
	err          error
}

func newSocketReader(c *net.UnixConn) *socketReader {
	r := new(socketReader)
	r.socket, _ = c.SyscallConn() // it fails only for a nil connection
	r.boundTryRead = r.tryRead
	return r
}

func (r *socketReader) readChunk() (*relayBuffer, int, error) {
	if err := r.socket.Read(r.boundTryRead); err != nil {
		return nil, 0, err
	}
	if r.buf == nil {
		return nil, 0, cmp.Or(r.err, io.EOF)
	}
	return r.buf, r.n, nil
}

// tryRead returns false if there is nothing to read yet. The socket does not block, so no signal interrupts the read.
func (r *socketReader) tryRead(fd uintptr) (done bool) {
	r.buf = relayBuffers.Get().(*relayBuffer)
	r.n, r.err = unix.Read(int(fd), r.buf[:])
	if r.n <= 0 {
		relayBuffers.Put(r.buf)
		r.buf = nil
	}
	return !errors.Is(r.err, unix.EAGAIN)
}
