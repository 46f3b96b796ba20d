package outlet

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// unread returns the bytes in the buffer. FIONREAD would give 0 at the writing end of a pipe, but its size is right.
func (b *pipeBuffer) unread() (int64, error) {
	if b.isSocket {
		n, err := unix.GetsockoptInt(b.fd, unix.SOL_SOCKET, unix.SO_NWRITE)
		return int64(n), err
	}
	var stat unix.Stat_t
	err := unix.Fstat(b.fd, &stat)
	return stat.Size, err
}

// unreadAtExit cannot tell what the reader left behind, because the buffer is freed with it.
func (*pipeBuffer) unreadAtExit() int64 { return unknown }

func (*pipeBuffer) wait(timeout time.Duration) { time.Sleep(timeout) }

func wakeWhenEmpty(*os.File) (restore func()) { return func() {} }
