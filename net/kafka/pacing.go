package kafka

import (
	"net"

	"golang.org/x/sys/unix"
)

// unpacedCongestionControl sends as soon as the receiver has room. Every kernel has it, and lets any user choose it.
const unpacedCongestionControl = "reno"

// stopPacingOnLoopback replaces the host's congestion control for a client on loopback, which cannot be congested. BBR
// would space the packets of a large response out with timers, which slows the consumer down and costs CPU time.
func stopPacingOnLoopback(tcp *net.TCPConn) {
	socket, err := tcp.SyscallConn()
	if err != nil || !tcp.RemoteAddr().(*net.TCPAddr).IP.IsLoopback() {
		return
	}
	_ = socket.Control(func(fd uintptr) { // the connection also works with the host's choice
		_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, unpacedCongestionControl)
	})
}
