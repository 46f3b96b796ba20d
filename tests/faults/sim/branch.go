package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"

	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// branch runs f on copies of the disks, as if all nodes had been killed and all clients had gone. The run itself stands
// still meanwhile and is not affected, so f may do what no cluster recovers from.
func (s *scenario) branch(what string, f func(b *scenario)) {
	trunk := s.w
	if trunk.failed != "" {
		return
	}
	w := &world{
		seed: trunk.seed, logs: trunk.logs, topicIDs: trunk.topicIDs, now: trunk.now, seen: trunk.seen,
		delays: trunk.delays, timers: trunk.timers, tiny: trunk.tiny, log: trunk.log,
		clocks: trunk.clocks, longLimits: trunk.longLimits, agesOnly: trunk.agesOnly,
		rng: rand.New(rand.NewPCG(trunk.rng.Uint64(), 2)),
	}
	b := *s
	b.w, b.compacted.s = w, &b
	for _, from := range trunk.hosts {
		h := newHost(w, from.id, w.log)
		h.disk, h.clock, h.victim = from.disk.Clone(), from.clock, from.victim
		h.previous = from.previous
		h.disk.SetTiming(simdisk.Options{Now: w.trueTime, Latency: h.latency})
		h.full(0)
		b.guard(h)
		h.deletions.destroyed, h.deletions.replaced = maps.Clone(from.deletions.destroyed), maps.Clone(from.deletions.replaced)
		w.hosts = append(w.hosts, h)
	}
	w.net = newNetwork(w)
	trunk.note("branch: %s", what)
	f(&b)
	for _, h := range w.hosts {
		h.deletions.audit()
		h.discard()
	}
	trunk.moments ^= w.moments
	if w.failed != "" {
		trunk.trace = slices.Concat(trunk.trace, w.trace)
		trunk.failed = fmt.Sprintf("%s: %s", what, w.failed)
	}
}

// beside runs f in an empty world with its own random numbers, and adds what happened there to w.
func (w *world) beside(what string, f func(*world)) {
	if w.failed != "" {
		return
	}
	other := &world{seed: w.seed, logs: 1, seen: w.seen, log: w.log, rng: rand.New(rand.NewPCG(w.seed, 3))}
	defer func() {
		if p := recover(); p != nil {
			other.fail("panic: %v\n%s", p, debug.Stack())
		}
		for _, h := range other.hosts {
			h.discard()
		}
		w.moments ^= other.moments
		if other.failed != "" {
			w.trace, w.failed = other.trace, fmt.Sprintf("%s: %s", what, other.failed)
		}
	}()
	f(other)
}
