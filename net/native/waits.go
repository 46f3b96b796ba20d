package native

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/waits"
)

// Refusals counts the publishes that were refused, including those of the gateways. Any goroutine.
func (s *Server) Refusals() []waits.WaitCount { return s.refusals.Counts() }

// loopProbe measures how long work waits for an event loop. Requests wait about as long in their sockets, where no
// other histogram sees them. loop.mu guards it.
type loopProbe struct {
	sentAt time.Duration // 0 unless a probe waits
	delays stat.Histogram
}

// finish ends the waiting probe, if there is one.
func (p *loopProbe) finish(now time.Duration) {
	if p.sentAt != 0 {
		p.delays.Add(max(now-p.sentAt, 0), 1)
		p.sentAt = 0
	}
}

// ProbeLoops wakes each event loop, to measure how soon it responds. Any goroutine.
func (s *Server) ProbeLoops() {
	s.eachLoop(func(l *loop) {
		l.mu.Lock()
		if l.probe.sentAt == 0 {
			l.probe.sentAt = s.now()
		}
		l.wakeLocked()
	})
}

// LoopDelays returns the results of all probes, for each event loop that has had a connection. Any goroutine.
func (s *Server) LoopDelays() (delays []stat.Distribution) {
	s.eachLoop(func(l *loop) { delays = append(delays, l.probe.delays.Load()) })
	return delays
}
