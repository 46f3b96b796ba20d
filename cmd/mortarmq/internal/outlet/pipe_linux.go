package outlet

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// unread returns the bytes in the buffer. For a local socket the kernel adds its own overhead to them.
func (b *pipeBuffer) unread() (int64, error) {
	request := uint(unix.TIOCINQ) // also known as FIONREAD
	if b.isSocket {
		request = unix.SIOCOUTQ
	}
	n, err := unix.IoctlGetUint32(b.fd, request)
	return int64(n), err
}

// unreadAtExit returns what the reader left behind. A pipe keeps that, but a socket discards it.
func (b *pipeBuffer) unreadAtExit() int64 {
	n, err := b.unread()
	if err != nil || b.isSocket {
		return unknown
	}
	return n
}

// wait always ends when the reader exits. The kernel reports no other read than one that frees a page of a full pipe,
// so only a pipe of one page signals that it is empty.
func (b *pipeBuffer) wait(timeout time.Duration) {
	fds := []unix.PollFd{{Fd: int32(b.fd)}}
	if size, _ := unix.FcntlInt(uintptr(b.fd), unix.F_GETPIPE_SZ, 0); size == os.Getpagesize() {
		fds[0].Events = unix.POLLOUT
	}
	_, _ = unix.Ppoll(fds, new(unix.NsecToTimespec(int64(timeout))), nil) // an early return is harmless
}

// wakeWhenEmpty shrinks a pipe to one page. If that fails, as it does for a socket, wait lasts until its timeout.
func wakeWhenEmpty(f *os.File) (restore func()) {
	size, err := unix.FcntlInt(f.Fd(), unix.F_GETPIPE_SZ, 0)
	if err != nil {
		return func() {}
	}
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETPIPE_SZ, os.Getpagesize())
	return func() { _, _ = unix.FcntlInt(f.Fd(), unix.F_SETPIPE_SZ, size) }
}
