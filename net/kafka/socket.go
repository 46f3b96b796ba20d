package kafka

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxQueuedBytes bounds the batches that wait for a connection's next request. A Java producer has five requests of
// 16 KiB in flight.
const maxQueuedBytes = 128 << 10

// socket is the reading side of a connection, underneath TLS if there is any. It flushes the queued batches only when
// a read would have to wait, so pipelined Produce requests that have arrived share one write to the disk. They wait in
// their own frames, which are charged to the budgets for requests.
type socket struct {
	tcp *net.TCPConn
	raw syscall.RawConn
	// flush hands the queued batches to the engine and resets queuedBytes.
	flush       func()
	queuedBytes int
	// drained is set if the last read did not fill its buffer. A lone publish then pays for no further read.
	drained bool

	// readOnce reads once into buf, and leaves the result in n and err. It is a field so that reads do not allocate.
	readOnce func(fd uintptr) bool
	buf      []byte
	n        int
	err      error
}

func (s *socket) init(tcp *net.TCPConn, flush func()) {
	s.tcp, s.flush = tcp, flush
	s.raw, _ = tcp.SyscallConn() // fails only for a nil connection
	s.readOnce = func(fd uintptr) bool {
		s.n, s.err = unix.Read(int(fd), s.buf)
		return true
	}
}

func (s *socket) Read(p []byte) (n int, err error) {
	if s.queuedBytes > 0 && !s.drained {
		n, err = s.readArrived(p)
	}
	if n == 0 && err == nil {
		s.flush()
		n, err = s.tcp.Read(p)
	}
	s.drained = n < len(p)
	return n, err
}

// readArrived is Read without waiting. It returns 0 and no error if there is nothing to read.
func (s *socket) readArrived(p []byte) (int, error) {
	s.buf = p
	err := s.raw.Read(s.readOnce)
	s.buf = nil
	if err != nil || errors.Is(s.err, unix.EAGAIN) || errors.Is(s.err, unix.EINTR) {
		return 0, err
	}
	return max(s.n, 0), os.NewSyscallError("read", s.err)
}

// flushIfFull flushes the queued batches unless a request of size bytes may join them.
func (s *socket) flushIfFull(size int) {
	if s.queuedBytes+size > maxQueuedBytes {
		s.flush()
	}
}

// peek waits for the next byte, and leaves it in the socket.
func (s *socket) peek() (byte, error) {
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
