package main

import (
	"cmp"
	"context"
	"math"
	"sync"
)

// jobGate admits jobs until it is closed, and never so many that more than limit could succeed.
type jobGate struct {
	mu                        sync.Mutex
	changed                   sync.Cond
	limit, running, succeeded uint64
	closed                    bool
}

// newJobGate takes 0 for no limit.
func newJobGate(limit uint64) *jobGate {
	g := &jobGate{limit: cmp.Or(limit, math.MaxUint64)}
	g.changed.L = &g.mu
	return g
}

// enter waits until a job may start. It reports false if the gate is closed or ctx has ended; otherwise leave must follow.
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
	}
	g.changed.Broadcast()
	return g.succeeded == g.limit
}

// close admits no more jobs and returns how many are running.
func (g *jobGate) close() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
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
