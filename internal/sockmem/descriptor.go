package sockmem

import (
	"net/netip"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Descriptor is an open TCP socket. If the kernel or a sandbox lacks an option, it reads as 0 and setting it has no
// effect, so the connection still works.
type Descriptor int

// Control implements Handle.
func (fd Descriptor) Control(f func(fd uintptr)) error {
	f(uintptr(fd))
	return nil
}

func (fd Descriptor) setOption(level, option int, value int64) bool {
	return unix.SetsockoptInt(int(fd), level, option, int(value)) == nil
}

// receiveSize returns the memory that the receive queue may take, including the kernel's overhead.
func (fd Descriptor) receiveSize() int64 {
	size, _ := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF)
	return int64(size)
}

// fixReceiveSize sets receiveSize to about size, and turns off the kernel's tuning.
//
// SO_RCVBUF is capped by net.core.rmem_max, which is usually 208 KiB. But while tuning is on, the kernel grows a buffer
// to fit SO_RCVLOWAT, up to the maximum in tcp_rmem. Turning it on again needs SO_BUF_LOCK, from Linux 5.14.
func (fd Descriptor) fixReceiveSize(size int64) {
	if size < fd.receiveSize() || !fd.setOption(unix.SOL_SOCKET, unix.SO_BUF_LOCK, unix.SOCK_RCVBUF_LOCK) {
		fd.setOption(unix.SOL_SOCKET, unix.SO_RCVBUF, size/2) // the kernel doubles it
	}
	if fd.receiveSize() < size-1 && fd.setOption(unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0) {
		fd.setOption(unix.SOL_SOCKET, unix.SO_RCVLOWAT, size/2)
		// Newer kernels add only the overhead that they have measured, instead of doubling.
		if got := fd.receiveSize(); got > 0 && got < size {
			fd.setOption(unix.SOL_SOCKET, unix.SO_RCVLOWAT, size/2*size/got)
		}
		fd.setOption(unix.SOL_SOCKET, unix.SO_RCVLOWAT, 1) // also wakes a reader, if data arrived meanwhile
		fd.setOption(unix.SOL_SOCKET, unix.SO_BUF_LOCK, unix.SOCK_RCVBUF_LOCK)
	}
	fd.clampWindow(size)
}

// clampWindow limits the windows that are advertised from now on.
func (fd Descriptor) clampWindow(bytes int64) {
	fd.setOption(unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, bytes)
}

// roundTrip returns the shortest recent round trip.
func (fd Descriptor) roundTrip() time.Duration {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0
	}
	return time.Duration(min(info.Min_rtt, info.Rtt)) * time.Microsecond // Min_rtt is huge without a sample
}

func (fd Descriptor) lastSentAt() time.Time {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return time.Now()
	}
	return time.Now().Add(-time.Duration(info.Last_data_sent) * time.Millisecond)
}

// MaxRetransmitDelay returns how much longer a live client may stay silent, if the broker has only now resumed reading.
//
// A full receive buffer can drop a packet that the window allowed. The client then doubles the time between its
// retransmissions, so the next one can take as long as its silence has lasted. Nothing that the broker sends hastens it.
func (fd Descriptor) MaxRetransmitDelay() time.Duration {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || fd.memoryInfo()[unix.SK_MEMINFO_DROPS] == 0 {
		return 0
	}
	return time.Duration(info.Last_data_recv) * time.Millisecond
}

func (fd Descriptor) remoteAddr() netip.AddrPort {
	peer, _ := unix.Getpeername(int(fd))
	switch a := peer.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	default:
		return netip.AddrPort{}
	}
}

// disconnect resets the connection and frees its queues, but leaves the descriptor open; see AF_UNSPEC in connect(2).
func (fd Descriptor) disconnect() bool {
	nowhere := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&nowhere)), unsafe.Sizeof(nowhere))
	return errno == 0
}

func (fd Descriptor) unsentBytes() int64 {
	n, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD)
	return int64(n)
}

// limitUnsent makes writes block at the given unsentBytes. Raising the limit wakes a blocked writer.
func (fd Descriptor) limitUnsent(bytes int64) {
	fd.setOption(unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes)
}

// queueMemory returns the memory that the two queues occupy, including the kernel's overhead.
func (fd Descriptor) queueMemory() (received, sent int64) {
	info := fd.memoryInfo()
	return int64(info[unix.SK_MEMINFO_RMEM_ALLOC]), int64(info[unix.SK_MEMINFO_WMEM_QUEUED])
}

func (fd Descriptor) memoryInfo() (info [unix.SK_MEMINFO_VARS]uint32) {
	size := uint32(unsafe.Sizeof(info))
	_, _, _ = unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_MEMINFO,
		uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	return info
}
