// Package sockmem bounds and measures the kernel's buffers for clients' TCP sockets.
//
// Linux lets each socket grow to several MiB. It limits their sum by the host's memory, but cgroup v2 charges them to the
// container. A burst can fill them faster than any measurement would notice, so a Limiter bounds what they could hold:
// beyond a minimum, each buffer borrows its size from an allowance. docs/internals/socket-memory.md has the reasons.
package sockmem

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A sweep visits every socket. With thousands of them it is less frequent, and takes about 1% of a CPU.
	minSweepInterval       = 250 * time.Millisecond
	sweepIntervalPerSocket = 100 * time.Microsecond
)

// Options configures a Limiter. Its functions are called from a goroutine of the Limiter.
type Options struct {
	// OnMeasured receives the bytes that all sockets hold, after each measurement.
	OnMeasured func(bytes int64)
	// Contended reports whether any client waits for memory. It is asked only while the Limiter blocks a write.
	Contended func() bool
}

// Limiter divides memory among sockets. A nil *Limiter limits nothing. Any goroutine may call the methods.
type Limiter struct {
	opts          Options
	receive, send allowance

	// Sweeps run only while sockets are busy or hold memory, so an idle broker is not woken.
	sweepScheduled atomic.Bool
	usedBytes      atomic.Int64
	contended      atomic.Bool

	mu      sync.Mutex
	sockets map[*Socket]struct{}
}

// allowance is what the buffers of one direction may have together, beyond their minimums.
type allowance struct{ size, lent atomic.Int64 }

func (a *allowance) isScarce() bool { return a.lent.Load() > a.size.Load()/2 }

// NewLimiter returns a Limiter with the given allowance; see SetAllowance.
func NewLimiter(allowanceBytes int64, opts Options) *Limiter {
	l := &Limiter{opts: opts, sockets: map[*Socket]struct{}{}}
	l.SetAllowance(allowanceBytes)
	return l
}

// SetAllowance lets the receive buffers borrow so many bytes together. The send queues get half as much, because their
// size does not limit throughput. Sockets adapt as they transfer data.
func (l *Limiter) SetAllowance(bytes int64) {
	l.receive.size.Store(bytes)
	l.send.size.Store(bytes / 2)
}

// UsedBytes returns what all sockets held at the last measurement.
func (l *Limiter) UsedBytes() int64 { return l.usedBytes.Load() }

// Track limits a socket until Socket.Release.
func (l *Limiter) Track(handle Handle) *Socket {
	if l == nil {
		return nil
	}
	s := &Socket{limiter: l, handle: handle}
	s.control(func(fd Descriptor) {
		s.receive.init(fd, &l.receive)
		s.send.init(fd, &l.send)
	})
	if s.send.allowance == nil { // it is already closed
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.sockets[s] = struct{}{}
	return s
}

func (l *Limiter) remove(s *Socket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.sockets, s)
}

func (l *Limiter) scheduleSweep() {
	if l.sweepScheduled.Load() || l.sweepScheduled.Swap(true) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	interval := max(minSweepInterval, time.Duration(len(l.sockets))*sweepIntervalPerSocket)
	time.AfterFunc(interval, func() {
		l.sweep(time.Now())
		l.sweepScheduled.Store(false)
		if l.usedBytes.Load() > 0 || l.send.lent.Load() > 0 {
			l.scheduleSweep()
		}
	})
}

// sweep measures the sockets, and takes back what idle ones have borrowed.
func (l *Limiter) sweep(now time.Time) {
	l.mu.Lock()
	sockets := slices.Collect(maps.Keys(l.sockets))
	l.mu.Unlock()

	var total int64
	blocked := false
	for _, s := range sockets {
		s.control(func(fd Descriptor) {
			received, sent := fd.queueMemory()
			total += received + sent
			if received == 0 {
				s.receive.shrinkIfIdle(fd, now)
			}
			if sent == 0 {
				s.send.shrinkIfIdle(fd, now)
			} else if !blocked {
				blocked = s.send.blocksWrites(fd)
			}
		})
	}
	l.usedBytes.Store(total)
	l.contended.Store(blocked && l.opts.Contended())
	l.opts.OnMeasured(total)
}
