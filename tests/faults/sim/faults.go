package sim

import (
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// faultKind is something that goes wrong in the first phase.
type faultKind struct {
	name   string
	weight int
	// do lets it happen to a host; false where it can't at the moment, or is counted when an operation or message is hit.
	do func(s *scenario, h *host) bool
}

// faultKinds are all of them. Those that damage what a disk holds hit the run's victim only: data survives whatever happens
// to a minority.
var faultKinds = []faultKind{
	{"kill", 3, (*scenario).killed},
	{"power cut", 3, (*scenario).powerCut},
	{"power cut everywhere", 1, (*scenario).powerCutEverywhere},
	{"two nodes down", 1, (*scenario).twoNodesDown},
	{"round left on one follower", 1, (*scenario).strandRound},
	{"orderly stop", 1, (*scenario).orderlyStop},
	{"rolling restart", 1, (*scenario).rollingRestart},
	{leaderTransferred, 2, (*scenario).transferLeadership},
	{"pause", 2, (*scenario).pause},
	{"partition", 2, (*scenario).partition},
	{"one-way partition", 2, (*scenario).oneWayPartition},
	{"connection reset", 1, (*scenario).connectionReset},
	{"message loss", 1, (*scenario).messageLoss},
	{"slow network", 1, (*scenario).slowNetwork},
	{"wrong clock", 1, (*scenario).clockFault},
	{"slow disk", 1, (*scenario).slowDisk},
	{"hanging disk", 2, (*scenario).hangingDisk},
	{hangingJournal, 2, (*scenario).hangJournal},
	{"failed flush", 1, (*scenario).failedFlush},
	{"full disk", 1, (*scenario).fullDisk},
	{"bit flip", 2, (*scenario).bitFlip},
	{"misdirected read", 2, (*scenario).misdirectedRead},
	{"stale read", 2, (*scenario).staleRead},
	{"wiped disk", 1, (*scenario).wipedDisk},
	{"lost journal", 1, (*scenario).lostJournal},
}

// fault lets something go wrong, and comes again.
func (s *scenario) fault() {
	if s.quiet {
		return
	}
	w := s.w
	defer w.after(w.between(50*time.Millisecond, 1200*time.Millisecond), s.fault)
	total := 0
	for _, k := range faultKinds {
		total += k.weight
	}
	at := w.rng.IntN(total)
	h := w.hosts[w.rng.IntN(len(w.hosts))]
	for _, k := range faultKinds {
		if at -= k.weight; at < 0 {
			if k.do(s, h) {
				w.count(k.name)
			}
			return
		}
	}
}

// hit counts a fault when it hits an operation.
func (s *scenario) hit(name string) func() { return func() { s.w.count(name) } }

// allUp tells whether every node runs.
func (s *scenario) allUp() bool {
	for _, h := range s.w.hosts {
		if h.node == nil {
			return false
		}
	}
	return true
}

func (s *scenario) killed(h *host) bool { return s.down(h, (*host).kill) }

func (s *scenario) powerCut(h *host) bool { return s.down(h, (*host).cutPower) }

func (s *scenario) orderlyStop(h *host) bool { return s.down(h, (*host).stop) }

// down ends a process, which is started again after a while.
func (s *scenario) down(h *host, end func(*host)) bool {
	if h.node == nil {
		return false
	}
	end(h)
	s.later(h)
	return true
}

func (s *scenario) powerCutEverywhere(*host) bool {
	if !s.allUp() {
		return false
	}
	for _, o := range s.w.hosts {
		o.cutPower()
		s.later(o)
	}
	return true
}

// rollingRestart stops one node after the other in order, each once the one before is back: some of them for another version, the older one
// as well as the newer.
func (s *scenario) rollingRestart(*host) bool {
	if !s.allUp() {
		return false
	}
	at := time.Duration(0)
	another, older := s.w.chance(0.5), s.w.chance(0.5)
	for _, h := range s.w.hosts {
		s.w.after(at, func() {
			h.stop()
			if another && s.upgrade.reversible {
				s.install(h, older)
			}
			s.w.after(s.w.between(50*time.Millisecond, 300*time.Millisecond), h.start)
		})
		at += s.w.between(400*time.Millisecond, time.Second)
	}
	return true
}

func (s *scenario) pause(h *host) bool {
	if h.node == nil || h.paused {
		return false
	}
	w := s.w
	h.standStill()
	life := h.life
	w.after(w.between(50*time.Millisecond, 4*time.Second), func() {
		if h.life == life && h.paused {
			h.goOn()
		}
	})
	return true
}

func (s *scenario) partition(h *host) bool {
	w := s.w
	w.note("node %d is cut off", h.id)
	for _, o := range w.hosts {
		if o != h {
			w.net.block(h.id, o.id)
			w.net.block(o.id, h.id)
		}
	}
	s.healLater()
	return true
}

func (s *scenario) oneWayPartition(h *host) bool {
	w := s.w
	n := w.rng.IntN(3)
	hit := false
	for i, o := range w.hosts {
		// One other node, or both.
		if o == h || (n < 2 && i%2 != n) {
			continue
		}
		w.note("node %d cannot reach node %d", h.id, o.id)
		w.net.block(h.id, o.id)
		hit = true
	}
	if hit {
		s.healLater()
	}
	return hit
}

func (s *scenario) connectionReset(h *host) bool {
	w := s.w
	o := w.hosts[w.rng.IntN(3)]
	if o == h {
		return false
	}
	w.net.hangUp(h.id, o.id)
	w.after(w.between(time.Millisecond, 200*time.Millisecond), w.net.connectAll)
	return true
}

func (s *scenario) messageLoss(*host) bool {
	s.w.net.loss = []float64{0, 0.02, 0.2, 0.5}[s.w.rng.IntN(4)]
	return false
}

// slowNetwork has everything take long for a while.
func (s *scenario) slowNetwork(*host) bool {
	w := s.w
	w.net.jitter = w.between(time.Millisecond, 80*time.Millisecond)
	w.note("network latency is up to %v", w.net.jitter)
	w.after(w.between(500*time.Millisecond, 2*time.Second), func() { w.net.jitter = usualJitter })
	return true
}

func (s *scenario) slowDisk(h *host) bool {
	s.w.note("the disk of node %d is slow", h.id)
	h.slow = 20
	s.w.after(s.w.between(time.Second, 3*time.Second), func() { h.slow = 1 })
	if s.w.seed%sickRuns == 0 {
		leader := s.sickenLeader()
		s.soon(time.Second, 5*time.Second, func() { leader.flushDelay = 0 })
	}
	return true
}

func (s *scenario) hangingDisk(h *host) bool {
	w := s.w
	w.note("the disk of node %d hangs", h.id)
	free := h.disk.Inject(simdisk.Fault{Kind: ring.WriteSync, Count: 1 + w.rng.IntN(2), Hang: true, Hit: s.hit("hanging disk")})
	h.hangs = append(h.hangs, free)
	w.after(w.between(100*time.Millisecond, 4*time.Second), func() {
		free()
		h.wake()
	})
	return false
}

func (s *scenario) failedFlush(h *host) bool {
	w := s.w
	if !s.allUp() {
		return false
	}
	w.note("a flush of node %d fails", h.id)
	kind := ring.WriteSync
	if w.chance(0.3) {
		kind = ring.Sync
	}
	h.disk.Inject(simdisk.Fault{Kind: kind, Count: 1, Err: syscall.EIO, Hit: s.hit("failed flush")})
	end := (*host).kill
	if w.chance(0.5) {
		end = (*host).cutPower
	}
	w.after(w.between(500*time.Millisecond, 2*time.Second), func() { s.down(h, end) })
	return false
}

// sizes gives some of the disks, or all, bounds of their own, for as long as there are faults.
func (s *scenario) sizes() {
	w := s.w
	for _, h := range w.hosts {
		if w.chance(0.6) {
			room := int64(w.rng.IntN(2 << 20))
			w.note("the disk of node %d has %d free bytes until the faults end", h.id, room)
			h.size = h.disk.Used() + room
			h.full(h.size)
			w.count(smallDisk)
		}
	}
}

// fullDisk lets a disk have no more room for a while.
func (s *scenario) fullDisk(h *host) bool {
	w := s.w
	room := int64(w.rng.IntN(256 << 10))
	w.note("the disk of node %d has %d free bytes", h.id, room)
	h.full(h.disk.Used() + room)
	w.after(w.between(500*time.Millisecond, 3*time.Second), func() {
		w.note("the disk of node %d has its original capacity again", h.id)
		h.full(h.size)
	})
	return true
}

// bitFlip damages a file at rest.
func (s *scenario) bitFlip(*host) bool {
	h := s.victim
	if h == nil {
		return false
	}
	was := h.disk.Clone()
	p, off, ok := h.disk.Rot(s.w.rng, func(string) bool { return true })
	if ok {
		s.w.note("a bit of node %d's disk flips: %s at %d", h.id, p, off)
		h.deletions.damaged(was, p)
	}
	return ok
}

func (s *scenario) misdirectedRead(*host) bool {
	misdirect := int64(1+s.w.rng.IntN(8)) * ring.BlockSize
	return s.badRead(simdisk.Fault{Kind: ring.Read, Misdirect: misdirect, Hit: s.hit("misdirected read")}, "another block's content")
}

func (s *scenario) staleRead(*host) bool {
	if s.victim == nil {
		return false
	}
	old, which := s.victim.disk.Clone(), s.victim.disks
	s.w.after(s.w.between(100*time.Millisecond, 2*time.Second), func() {
		if !s.quiet && s.victim.disks == which { // no disk returns what another one has held
			s.badRead(simdisk.Fault{Kind: ring.Read, Stale: old, Hit: s.hit("stale read")}, "older content")
		}
	})
	return false
}

// badRead has a read of the victim return something else: one of those of a running process, or of its next start.
func (s *scenario) badRead(f simdisk.Fault, what string) bool {
	h, w := s.victim, s.w
	if h == nil {
		return false
	}
	f.Count = 1
	f.Skip = w.rng.IntN(4)
	if w.chance(0.5) {
		w.note("a read of node %d gets %s", h.id, what)
		h.disk.Inject(f)
		return false
	}
	h.kill()
	which := h.disks
	f.Skip = w.rng.IntN(40)
	w.after(w.between(50*time.Millisecond, time.Second), func() {
		if h.node == nil && !s.quiet && h.disks == which {
			w.note("a read of node %d gets %s", h.id, what)
			h.disk.Inject(f)
		}
		h.start()
	})
	return false
}

// wipedDisk has the victim come back with an empty disk.
func (s *scenario) wipedDisk(*host) bool {
	h := s.victim
	if h == nil {
		return false
	}
	h.wipe()
	s.later(h)
	return true
}

// lostJournal has the victim come back without the journal of one shard.
func (s *scenario) lostJournal(*host) bool {
	h := s.victim
	if h == nil || !s.killed(h) {
		return false
	}
	h.loseJournal(s.w.rng.IntN(s.w.logs))
	return true
}

// later starts a host again.
func (s *scenario) later(h *host) {
	s.w.after(s.w.between(50*time.Millisecond, 3*time.Second), h.start)
}

func (s *scenario) healLater() {
	s.w.after(s.w.between(200*time.Millisecond, 4*time.Second), func() {
		s.w.note("the network has healed")
		s.w.net.heal()
	})
}
