package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	aheadOfDisk     = "leader commits ahead of its slow disk"
	crashWhileAhead = "crash with committed, unflushed rounds"
	slowLeaderLeft  = "slow leader transfers leadership"

	// In one run of sickRuns, the random fault of a slow disk also delays the leader's flushes.
	sickRuns     = 3
	sickProducer = 710
	// manyRounds is how many committed rounds the leader's disk must lack for crashWhileAhead.
	manyRounds = 8
)

// sickenLeader delays every flush of the leader, until the faults end at the latest.
func (s *scenario) sickenLeader() *host {
	h, _ := s.roles()
	h.flushDelay = s.w.between(25*time.Millisecond, 300*time.Millisecond)
	s.w.note("the flushes of node %d take %v", h.id, h.flushDelay)
	return h
}

// withoutPowerCuts leaves out the workloads that would end the leader before it can step down.
func withoutPowerCuts(_ *world, m *mix) { m.transactions, m.kafka, m.resize = false, false, false }

// outlastSickLeader leaves the leader's disk slow until shortly after it has stepped down.
func (s *scenario) outlastSickLeader() {
	s.sickenLeader()
	s.w.on(logevent.SlowLeaderTransfers, func(h *host) { s.soon(0, time.Second, func() { h.flushDelay = 0 }) })
}

// crashSickLeader ends a leader in the middle of a burst that only its followers have flushed.
func (s *scenario) crashSickLeader() {
	h := s.sickenLeader()
	p := &producer{w: s.w, r: s.r, id: sickProducer, topic: s.topic, pipeline: 16}
	s.producers = append(s.producers, p)
	s.burst(p, 1) // the leader learns that its disk is slow
	ends := []func(*host) bool{s.powerCut, s.powerCutEverywhere, s.killed, s.strandRound, s.strandRound}
	s.soon(2*h.flushDelay, 4*h.flushDelay, func() {
		s.burst(p, 3*steadyBurst)
		s.soon(30*time.Millisecond, 75*time.Millisecond, func() {
			if s.unflushedRounds(h) >= manyRounds {
				s.w.count(crashWhileAhead)
			}
			ends[s.w.rng.IntN(len(ends))](h)
			s.soon(0, time.Second, func() { h.flushDelay = 0 })
		})
	})
}

// unflushedRounds returns how many rounds are durable on both other nodes but not on h.
func (s *scenario) unflushedRounds(h *host) (n int) {
	v := &s.w.disks
	a, b := s.w.hosts[h.id%3], s.w.hosts[(h.id+1)%3]
	for log := range s.w.logs {
		n += max(int(min(v.newestRound(a, log), v.newestRound(b, log)))-int(v.newestRound(h, log)), 0)
	}
	return n
}
