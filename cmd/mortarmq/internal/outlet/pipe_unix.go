//go:build unix

package outlet

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// errCannotFlush is the error of a file that has nothing to flush, such as one in /proc.
const errCannotFlush = unix.EINVAL

// pipeBuffer is the buffer of a pipe or a socket.
type pipeBuffer struct {
	fd       int
	isSocket bool
}

func newPipeBuffer(f *os.File, isSocket bool) buffer {
	b := &pipeBuffer{fd: int(f.Fd()), isSocket: isSocket}
	if _, err := b.unread(); err != nil {
		return noBuffer{} // the system does not tell for this kind of socket
	}
	return b
}

func (b *pipeBuffer) pending() (int64, error) {
	n, err := b.unread()
	// The reader is checked after the count, because its exit may empty the buffer.
	if err == nil && hungUp(b.fd) {
		return b.unreadAtExit(), unix.EPIPE
	}
	if err != nil {
		return unknown, err
	}
	return n, nil
}

// ReaderGone reports whether w is a pipe or a socket whose reader has exited.
func ReaderGone(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && hungUp(int(f.Fd()))
}

func hungUp(fd int) bool {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
	_, err := unix.Poll(fds, 0)
	for errors.Is(err, unix.EINTR) {
		_, err = unix.Poll(fds, 0)
	}
	return err == nil && fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
