package delivery

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// pullTimers holds the deadlines of a loop's waiting PULLs. It has a lock because any loop may complete them.
type pullTimers struct {
	mu   sync.Mutex
	heap container.Heap[*waitingPull]
}

// add starts the timer of p. The caller must hold the lock of p's consumer, as must a caller of stopTimer.
func (t *pullTimers) add(p *waitingPull) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p.timers = t
	t.heap.Push(p)
}

func (p *waitingPull) stopTimer() {
	if t := p.timers; t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.heap.Remove(p.heapIndex - 1)
		p.timers = nil
	}
}

// earliestDeadline returns the earliest deadline and its consumer, or zero values.
func (t *pullTimers) earliestDeadline() (*consumer, time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.heap) == 0 {
		return nil, 0
	}
	return t.heap[0].con, t.heap[0].deadline
}

// expirePulls marks the PULLs whose deadline has passed and queues their consumers, so that they end with the messages
// that are available.
func (d *Loop) expirePulls() {
	for con, at := d.pullTimers.earliestDeadline(); con != nil && at <= d.monotonicNow; con, at = d.pullTimers.earliestDeadline() {
		con.mu.Lock()
		for _, p := range con.waitingPulls {
			if p != nil && p.timers != nil && p.deadline <= d.monotonicNow {
				p.stopTimer()
				p.deadlinePassed, con.congested = true, false
			}
		}
		d.enqueueConsumer(con)
		con.mu.Unlock()
	}
}
