package messages

import (
	"cmp"
	"context"
	"math"
	"sync"
)

// jobGate admits jobs until it is closed, but never more than could bring the successes up to limit.
type jobGate struct {
	mu                        sync.Mutex
	changed                   sync.Cond
	limit, running, succeeded uint64
	closed                    bool
	// wanted is told how many more jobs may succeed, the running ones included, or 0 once the gate is closed.
	wanted func(int)
}

// newJobGate takes 0 for no limit.
func newJobGate(limit uint64, wanted func(int)) *jobGate {
	g := &jobGate{limit: cmp.Or(limit, math.MaxUint64), wanted: wanted}
	g.changed.L = &g.mu
	g.tell()
	return g
}

func (g *jobGate) tell() {
	if g.closed {
		g.wanted(0)
	} else {
		g.wanted(int(min(g.limit-g.succeeded, math.MaxInt32)))
	}
}

// tryEnter is enter without the wait.
func (g *jobGate) tryEnter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed || g.running+g.succeeded >= g.limit {
		return false
	}
	g.running++
	return true
}

// enter waits until a job may start. It reports false if the gate is closed or ctx has ended; otherwise leave must
// follow.
func (g *jobGate) enter(ctx context.Context) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for !g.closed && ctx.Err() == nil {
		if g.running+g.succeeded < g.limit {
			g.running++
			return true
		}
		g.changed.Wait() // until a running job ends, or close follows the last success
	}
	return false
}

// leave ends a job and reports whether the limit is reached.
func (g *jobGate) leave(succeeded bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
	if succeeded {
		g.succeeded++
		g.tell()
	}
	g.changed.Broadcast()
	return g.succeeded == g.limit
}

// close admits no more jobs and returns how many are running.
func (g *jobGate) close() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	g.tell()
	g.changed.Broadcast()
	return g.running
}

// wait returns when no job is running.
func (g *jobGate) wait() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.running > 0 {
		g.changed.Wait()
	}
}
