package tlsio

import (
	"io"
	"net"
	"syscall"
)

// socket adds reads and writes that do not wait to a connection. Unless it is the kernel's, they transfer nothing.
type socket struct {
	reader  io.Reader       // for reads that wait
	raw     syscall.RawConn // or nil
	in, out attempt

	noWait  bool // Read returns errNoInput instead of waiting
	drained bool // the last read did not fill its buffer, so another would probably find nothing
}

func (s *socket) init(nc net.Conn) {
	s.reader = nc
	if tcp, ok := nc.(*net.TCPConn); ok { // not any syscall.Conn: a wrapper must see its bytes
		s.raw, _ = tcp.SyscallConn() // nil if it fails
		s.in.init(sysRead)
		s.out.init(sysWrite)
	}
}

func (s *socket) Read(b []byte) (n int, err error) {
	switch {
	case !s.noWait:
		n, err = s.reader.Read(b)
	case s.raw != nil && !s.drained:
		n, err = s.in.run(s.raw.Read, b)
	}
	s.drained = n < len(b)
	if n == 0 && err == nil && s.noWait {
		err = errNoInput // also at the end of the stream, which the next waiting read finds
	}
	return n, err
}

// writeNow writes as much as the socket takes at once.
func (s *socket) writeNow(b []byte) (int, error) {
	if s.raw == nil {
		return 0, nil
	}
	return s.out.run(s.raw.Write, b)
}

// attempt is one system call through a RawConn. It is reused, because a closure for each call would be allocated.
type attempt struct {
	call func(fd uintptr) bool
	b    []byte
	n    int
	err  error
}

func (a *attempt) init(transfer func(fd uintptr, b []byte) (int, error)) {
	a.call = func(fd uintptr) bool {
		a.n, a.err = transfer(fd, a.b)
		return true
	}
}

func (a *attempt) run(withFD func(func(uintptr) bool) error, b []byte) (int, error) {
	a.b = b
	err := withFD(a.call)
	a.b = nil
	if err != nil {
		return 0, err
	}
	return a.n, a.err
}
