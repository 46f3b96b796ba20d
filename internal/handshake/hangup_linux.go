package handshake

import "golang.org/x/sys/unix"

// hungUp reports whether the other side has closed or reset a socket, even if unread bytes precede that.
func hungUp(fd uintptr) bool {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
	n, err := unix.Poll(fds, 0)
	return err == nil && n > 0
}
