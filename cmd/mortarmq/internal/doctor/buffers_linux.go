package doctor

import (
	"fmt"
	"math"
	"os"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/internal/memlimit"
)

// fewProducers is a number of busy connections that an ordinary broker has.
const fewProducers = 32

// bufferLimits are the kernel's limits on the receive buffer of a TCP socket, in bytes.
type bufferLimits struct {
	// settable is twice net.core.rmem_max, and tuned the maximum of net.ipv4.tcp_rmem. Either is 0 if unknown.
	settable, tuned int64
	// canUnlock is set if the kernel has SO_BUF_LOCK, with which the broker can exceed settable.
	canUnlock bool
}

// CheckReceiveBuffers checks whether net.core.rmem_max can slow the producers of a broker with default settings.
func CheckReceiveBuffers(h memlimit.Host, shards int) Finding {
	return judgeReceiveBuffers(probeBufferLimits(), memlimit.New(h, memlimit.Settings{}, shards).ReceiveAllowance())
}

// probeBufferLimits tries an unconnected socket, because older kernels hide rmem_max from containers.
func probeBufferLimits() (limits bufferLimits) {
	if text, err := os.ReadFile("/proc/sys/net/ipv4/tcp_rmem"); err == nil {
		_, _ = fmt.Sscan(string(text), new(int64), new(int64), &limits.tuned)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return limits
	}
	defer unix.Close(fd)
	limits.canUnlock = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, 0) == nil
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, math.MaxInt32/2) == nil {
		size, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
		limits.settable = int64(size)
	}
	return limits
}

// judgeReceiveBuffers warns only if a higher rmem_max would at least double a buffer. The limit applies to the buffers
// that the broker manages, which it does once they have borrowed half of the allowance; see package sockmem.
func judgeReceiveBuffers(limits bufferLimits, allowance int64) Finding {
	f := Finding{Check: "receive_buffers", Status: OK}
	useful := min(limits.tuned, allowance/2)
	switch {
	case limits.canUnlock:
		f.Detail = "net.core.rmem_max does not limit them"
	case limits.settable == 0 || limits.tuned == 0:
		f.Detail = "their limits are unknown"
	case allowance/2 >= fewProducers*limits.tuned:
		f.Detail = "there is enough memory to leave them to the kernel"
	case 2*limits.settable > useful:
		f.Detail = "net.core.rmem_max allows " + size(limits.settable)
	default:
		f.Status = Warning
		f.Detail = fmt.Sprintf("the kernel lacks SO_BUF_LOCK, so a busy producer's buffer may stay at %s",
			size(limits.settable))
		f.Remedy = fmt.Sprintf("If producers are more than a few milliseconds away, run 'sysctl net.core.rmem_max=%d' "+
			"on the host, or upgrade to Linux 5.14.", useful/2)
	}
	return f
}
