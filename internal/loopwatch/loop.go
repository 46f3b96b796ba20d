// Package loopwatch finds loops that make no progress.
//
// A loop increments a counter for each unit of work, so a long backlog still shows progress. It never reads a clock for
// that. A Watcher looks at the counters and wakes the loops whose counter has not moved: an idle loop then takes an
// empty turn, and only a blocked one stays silent.
package loopwatch

import (
	"sync"
	"sync/atomic"
)

// Pulse shows that a loop makes progress. Any goroutine may use it.
type Pulse struct {
	beats   atomic.Uint64
	waiting atomic.Bool
}

// Beat records progress.
func (p *Pulse) Beat() { p.beats.Add(1) }

// Beats returns how often Beat was called.
func (p *Pulse) Beats() uint64 { return p.beats.Load() }

// WaitFor runs wait, in which the loop waits for one of Loop.Awaits. That one is reported itself if it stalls, so the
// wait counts as a stall only after MaxWait without progress in any of them.
func (p *Pulse) WaitFor(wait func()) {
	p.waiting.Store(true)
	wait()
	p.Beat()
	p.waiting.Store(false)
}

// Loop describes a loop to a Watcher.
type Loop struct {
	// Name is what operators see, such as "shard 2".
	Name  string
	Pulse *Pulse
	// Awaits has the loops that this one may wait for in Pulse.WaitFor.
	Awaits []*Pulse
	// Wake makes the loop beat soon unless it is blocked. It must not block, and is nil if the loop has its own timer.
	Wake func()
	// Frame is part of a function name by which the stacks of the goroutines that run the loop are recognized.
	Frame string
}

// Mutex is a lock whose holders take the place of a loop: each Unlock is progress. Somebody must take it regularly.
type Mutex struct {
	sync.Mutex
	// Pulse is set before the first use, or stays nil.
	Pulse *Pulse
}

// Unlock releases the lock and records progress.
func (m *Mutex) Unlock() {
	if m.Pulse != nil {
		m.Pulse.Beat()
	}
	m.Mutex.Unlock()
}
