package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// A host freezes in two ways. In a paused virtual machine all clocks stop, and the wall clock is corrected later. On a
// suspended host only the monotonic clock stops.

const (
	// One seed in freezeRuns also runs a cluster whose hosts freeze.
	freezeRuns, freezeSeed = 25, 8
	freezesEach            = 4
	longestFreeze          = 20 * 24 * time.Hour

	nodesPaused    = "virtual machines of a cluster paused"
	nodesSuspended = "hosts of a cluster suspended"
)

var freezeSituations = []string{nodesPaused, nodesSuspended}

func (w *world) trueTime() time.Duration { return w.now }

// Now implements engine.Clock.
func (h *host) Now() time.Duration { return h.w.now - h.clock.monotonicLag }

// BootTime gives the engine the host's boot clock.
func (h *host) BootTime() time.Duration { return h.w.now - h.clock.bootLag }

// trueTimeOf converts a deadline on the host's monotonic clock.
func (h *host) trueTimeOf(at time.Duration) time.Duration {
	if at == wal.Never {
		return at
	}
	return at + h.clock.monotonicLag
}

// thaw sets back the clocks that stood still while the host was frozen for d.
func (h *host) thaw(d time.Duration, suspended bool) {
	h.w.note("node %d was frozen for %v; suspended: %t", h.id, d, suspended)
	h.clock.monotonicLag += d
	if !suspended {
		h.clock.bootLag += d
		h.clock.offset -= d
	}
	h.wake()
}

// freezeAll lets time pass in which no host runs.
func (w *world) freezeAll(d time.Duration, suspended bool) {
	w.now += d
	for _, h := range w.hosts {
		h.thaw(d, suspended)
	}
}

// drawLength returns a time between about 3 s and most. Every order of magnitude is equally likely.
func (w *world) drawLength(most time.Duration) time.Duration {
	for {
		if d := w.drawOffset(3 * time.Second).Abs(); d <= most {
			return d
		}
	}
}

// errorOf returns how far a time in Unix milliseconds is ahead of true time.
func (w *world) errorOf(ms uint64) time.Duration {
	return time.Duration(int64(ms-unixMs(w.now))) * time.Millisecond
}

// frozenCluster checks the time of a cluster without clients. A frozen leader overstays its lease, which the checks of
// deliveries do not allow for.
type frozenCluster struct {
	s *scenario
	// earliest is the lowest error of a time that a leader could stamp messages with.
	earliest time.Duration
}

func runFreezes(w *world) {
	c := &frozenCluster{s: formIdleCluster(w, func(*host) {})}
	c.pass(recoveryTime)
	for range freezesEach {
		c.freeze()
		for _, i := range w.rng.Perm(len(w.hosts)) {
			c.pass(w.between(0, time.Second))
			w.hosts[i].setClock(0, 0)
		}
		c.pass(recoveryTime)
		for _, h := range w.hosts {
			if off := w.errorOf(h.node.WallClock().Ms()); off.Abs() > clockError {
				w.fail("the time of node %d is off by %v after the correction", h.id, off)
			}
		}
	}
}

// freeze freezes all hosts together, or one of them for a few seconds.
func (c *frozenCluster) freeze() {
	w := c.s.w
	suspended := w.chance(0.5)
	if suspended {
		w.count(nodesSuspended)
	} else {
		w.count(nodesPaused)
	}
	if w.chance(0.5) {
		w.freezeAll(w.drawLength(longestFreeze), suspended)
		return
	}
	h, d := w.hosts[w.rng.IntN(len(w.hosts))], w.between(3*time.Second, 6*time.Second)
	h.standStill()
	w.run(w.now+d, nil)
	h.thaw(d, suspended)
	h.goOn()
	w.run(w.now+time.Second, nil) // a former leader commits nothing, so its time does not count until it steps down
}

// pass runs the cluster, and checks that no leader would stamp a message in the future or expire one early.
func (c *frozenCluster) pass(d time.Duration) {
	w := c.s.w
	w.run(w.now+d, func() bool {
		h := c.s.serving()
		if h == nil {
			return false
		}
		clock := h.node.WallClock()
		off := w.errorOf(clock.Ms())
		if off > clockError {
			w.fail("the time of node %d is %v ahead", h.id, off)
		}
		c.earliest = min(c.earliest, off)
		if early := w.errorOf(clock.AgingMs(year)) - c.earliest; early > clockError {
			w.fail("node %d would expire messages %v early by true time", h.id, early)
		}
		return false
	})
}
