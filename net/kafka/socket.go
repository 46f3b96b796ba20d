package kafka

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/sockmem"
)

// maxQueuedBytes bounds the batches that a connection queues before it hands them to the engine. It is large enough for
// the five requests of 16 KiB that a Java producer has in flight.
const maxQueuedBytes = 128 << 10

// socketReader is the reading side of a connection, underneath TLS if there is any. It hands the queued batches to the
// engine only when a read would block, so pipelined Produce requests that have already arrived share one disk write.
// Queued batches stay in their requests' frames, whose memory is already reserved.
type socketReader struct {
	tcp *net.TCPConn
	raw syscall.RawConn
	// buffers limits the kernel's memory for both directions.
	buffers *sockmem.Socket
	// submitQueued hands the queued batches to the engine and resets queuedBytes.
	submitQueued func()
	queuedBytes  int
	// lastReadWasShort is set if the last read did not fill its buffer. The next read then submits the queued batches
	// at once, without first checking for more data. That saves a system call for a producer that sends one request at
	// a time.
	lastReadWasShort bool

	// readOnce reads once into buf, and leaves the result in n and err. It is a field so that reads do not allocate.
	readOnce func(fd uintptr) bool
	buf      []byte
	n        int
	err      error
}

func (s *socketReader) init(tcp *net.TCPConn, flush func()) {
	s.tcp, s.submitQueued = tcp, flush
	s.raw, _ = tcp.SyscallConn() // fails only for a nil connection
	s.readOnce = func(fd uintptr) bool {
		s.n, s.err = unix.Read(int(fd), s.buf)
		return true
	}
}

func (s *socketReader) Read(p []byte) (n int, err error) {
	if s.queuedBytes > 0 && !s.lastReadWasShort {
		n, err = s.readNonblocking(p)
	}
	if n == 0 && err == nil {
		s.submitQueued()
		n, err = s.tcp.Read(p)
	}
	s.buffers.CountRead(n)
	s.lastReadWasShort = n < len(p)
	return n, err
}

// readNonblocking is Read without waiting. It returns 0 and no error if there is nothing to read.
func (s *socketReader) readNonblocking(p []byte) (int, error) {
	s.buf = p
	err := s.raw.Read(s.readOnce)
	s.buf = nil
	if err != nil || errors.Is(s.err, unix.EAGAIN) || errors.Is(s.err, unix.EINTR) {
		return 0, err
	}
	return max(s.n, 0), os.NewSyscallError("read", s.err)
}

// submitIfFull hands the queued batches to the engine if adding a request of the given size would exceed
// maxQueuedBytes.
func (s *socketReader) submitIfFull(size int) {
	if s.queuedBytes+size > maxQueuedBytes {
		s.submitQueued()
	}
}

// peek waits for the next byte, and leaves it in the socket.
func (s *socketReader) peek() (byte, error) {
	var first [1]byte
	err := s.raw.Read(func(fd uintptr) bool {
		for s.err = unix.EINTR; errors.Is(s.err, unix.EINTR); {
			s.n, _, s.err = unix.Recvfrom(int(fd), first[:], unix.MSG_PEEK)
		}
		return !errors.Is(s.err, unix.EAGAIN)
	})
	if err != nil {
		return 0, err
	} else if s.n == 0 {
		return 0, io.EOF
	}
	return first[0], os.NewSyscallError("recvfrom", s.err)
}
