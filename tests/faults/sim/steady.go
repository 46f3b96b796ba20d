package sim

import (
	"fmt"
	"time"
)

const (
	// One run in steadyRuns has a producer that publishes often enough for ACKs to wait for its flushes.
	steadyRuns     = 8
	steadyProducer = 700
	// It publishes steadyBursts times steadyBurst messages, at about 2,000 a second.
	steadyBursts = 4
	steadyBurst  = 60
	// One run in fanOutRuns, which is among those, has so many groups and such long bursts that their ACKs are gathered.
	fanOutRuns     = 8 * steadyRuns
	fanOutGroups   = 8
	fanOutSlowdown = 16
)

// beginSteady schedules the bursts of that producer.
func (s *scenario) beginSteady() {
	w := s.w
	p := s.addSteady()
	for w.fansOut() && len(s.groups) < fanOutGroups {
		s.addStreaming(fmt.Sprint("fan-out-", len(s.groups)))
	}
	for range steadyBursts {
		w.after(w.between(time.Second, 7*time.Second), func() { s.burst(p, steadyBurst) })
	}
}

func (w *world) fansOut() bool { return w.seed%fanOutRuns == fanOutRuns-1 }

// addSteady adds a producer that publishes only in bursts, and a group whose ACKs may wait.
func (s *scenario) addSteady() *producer {
	p := &producer{w: s.w, r: s.r, id: steadyProducer, topic: s.topic, pipeline: 16}
	s.producers = append(s.producers, p)
	s.addStreaming("steady")
	return p
}

func (s *scenario) addStreaming(name string) {
	g := newGroup(s.w, name, s.topic, false)
	g.streams = true
	s.groups = append(s.groups, g)
	g.join(s.r)
}

// burst connects p to the leader, and has it publish n messages one by one.
func (s *scenario) burst(p *producer, n int) {
	w, leader := s.w, s.serving()
	if leader == nil || s.quiet {
		return
	}
	p.limit++
	p.begin(leader.id)
	at, unit := time.Duration(0), time.Microsecond
	if w.fansOut() {
		unit *= fanOutSlowdown
	}
	for range n - 1 {
		at += w.between(400*unit, 600*unit)
		w.after(at, func() {
			if !s.quiet {
				p.limit++
				p.pumpLater()
			}
		})
	}
}
