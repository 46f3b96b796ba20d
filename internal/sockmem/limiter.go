// Package sockmem bounds and measures the kernel's buffers for clients' TCP sockets.
//
// Linux lets each socket grow to several MiB. It limits their sum by the host's memory, but cgroup v2 charges them to the
// container. A burst can fill them faster than any measurement would notice, so a Limiter bounds what they could hold:
// beyond a minimum, each buffer borrows its size from an allowance. docs/internals/threads.md has the reasons.
package sockmem

import (
	"log/slog"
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
	// Sweeps are more frequent by this factor while send queues hold memory that the broker may need.
	urgentSweepFactor = 10
	// The Host also hears of each growth of the send queues by 1/reportDivisor of Allowances.Receive.
	reportDivisor = 4
)

// Allowances are the bytes that buffers may borrow together, beyond their minimum sizes.
type Allowances struct {
	Receive, Send int64
	// GatewaySend replaces Send for a gateway's sockets. It is larger, because a gateway refuses calls while earlier
	// responses wait for their sockets.
	GatewaySend int64
	// Paused clients are disconnected while the send queues have more than MaxSend.
	MaxSend int64
}

// Host is the process that shares its memory with the sockets. Any goroutine may call it.
type Host interface {
	// FitSockets makes space for what the sockets hold, of which send queues have borrowed sendBytes.
	FitSockets(totalBytes, sendBytes int64) Allowances
	// Contended reports whether any client waits for memory.
	Contended() bool
}

// Limiter divides memory among sockets. A nil *Limiter limits nothing. Any goroutine may call the methods.
type Limiter struct {
	host Host
	log  *slog.Logger

	allowances            atomic.Pointer[Allowances]
	receiveLent, sendLent atomic.Int64
	// usedBytes is the last measurement. sweptSendLent was sendLent then, and reportedSendLent at the last report.
	usedBytes, sweptSendLent, reportedSendLent atomic.Int64
	// Sweeps run only while sockets are busy or hold memory, so an idle broker is not woken.
	sweepScheduled atomic.Bool
	contended      atomic.Bool

	mu      sync.Mutex
	sockets map[*Socket]struct{}
}

// NewLimiter returns a Limiter without sockets. It logs the clients that it disconnects.
func NewLimiter(host Host, log *slog.Logger) *Limiter {
	l := &Limiter{host: host, log: log, sockets: map[*Socket]struct{}{}}
	l.Refit()
	return l
}

// Refit reports the sockets' memory to the Host, and adopts its allowances. Sockets adapt as they transfer data.
func (l *Limiter) Refit() {
	lent := l.sendLent.Load()
	l.reportedSendLent.Store(lent)
	total := max(l.usedBytes.Load()+lent-l.sweptSendLent.Load(), 0)
	l.allowances.Store(new(l.host.FitSockets(total, lent)))
}

// refitAfterGrowth keeps the heap and the send queues from both taking the same free memory between two sweeps.
func (l *Limiter) refitAfterGrowth() {
	if l.sendLent.Load()-l.reportedSendLent.Load() > l.allowances.Load().Receive/reportDivisor {
		l.Refit()
	}
}

// UsedBytes returns what all sockets held at the last measurement.
func (l *Limiter) UsedBytes() int64 { return l.usedBytes.Load() }

// Track limits a socket until Socket.Release.
func (l *Limiter) Track(handle Handle) *Socket { return l.track(handle, false) }

func (l *Limiter) track(handle Handle, ofGateway bool) *Socket {
	if l == nil {
		return nil
	}
	s := &Socket{
		limiter: l, handle: handle,
		receive: receiveBuffer{limiter: l, size: minReceiveBytes},
		send:    sendQueue{limiter: l, limit: minUnsentBytes, ofGateway: ofGateway},
	}
	s.control(func(fd Descriptor) {
		s.receive.adjust(fd, time.Now())
		s.send.reset(fd)
	})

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
	if l.sendLent.Load() > l.allowances.Load().Send {
		interval /= urgentSweepFactor
	}
	time.AfterFunc(interval, func() {
		l.sweep(time.Now())
		l.sweepScheduled.Store(false)
		if l.usedBytes.Load() > 0 || l.sendLent.Load() > 0 {
			l.scheduleSweep()
		}
	})
}

// sweep measures the sockets, and takes back what idle and paused ones have borrowed.
func (l *Limiter) sweep(now time.Time) {
	l.mu.Lock()
	sockets := slices.Collect(maps.Keys(l.sockets))
	l.mu.Unlock()

	var total int64
	var paused pausedClients
	for _, s := range sockets {
		s.control(func(fd Descriptor) {
			received, sent := fd.queueMemory()
			total += received + sent
			if received == 0 {
				s.receive.shrinkIfIdle(fd, now)
			}
			if sent == 0 {
				s.send.shrinkIfIdle(fd, now)
			} else {
				paused.addIfPaused(s, now.Sub(fd.lastSentAt()))
			}
		})
	}
	l.usedBytes.Store(total)
	l.sweptSendLent.Store(l.sendLent.Load())
	l.Refit()
	if l.sendLent.Load() > l.allowances.Load().GatewaySend {
		l.trimSendQueues(sockets)
	}
	l.contended.Store(len(paused) > 0 && l.host.Contended())
	paused.reclaimMemory(l)
}

// trimSendQueues takes back unused memory when little is free, so that no client is disconnected for it.
func (l *Limiter) trimSendQueues(sockets []*Socket) {
	for _, s := range sockets {
		s.control(s.send.trim)
	}
	l.sweptSendLent.Store(l.sendLent.Load())
	l.Refit()
}
