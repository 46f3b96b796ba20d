package wallclock

import (
	"math/rand/v2"
	"testing"
	"time"
)

const (
	behind = 9 * time.Hour
	// stopBeyond is how much longer the stop in stampEarly is than the clock's error. Nothing confirms that stop, so it
	// may count as a step too.
	stopBeyond = time.Minute
)

// stampEarly returns a cluster in which a and b have rebooted and use the clock of b, which is behind. c is down.
func stampEarly(t *testing.T, by time.Duration) (w *world, a, b, c *host) {
	w = newWorld(t, 3)
	w.pass(time.Second)
	a, b, c = w.hosts[0], w.hosts[1], w.hosts[2]
	for _, h := range w.hosts {
		h.stop()
	}
	w.now += by + stopBeyond
	a.boot(0)
	b.boot(-by)
	w.useTime()
	a.wantTime(-by)
	return w, a, b, c
}

// boot starts a stopped broker after a reboot, with its host's clock wrong by shift.
func (h *host) boot(shift time.Duration) {
	h.bootAt, h.bootID, h.shift = h.w.now, h.bootID+"'", shift
	h.start()
}

// useTime lets the running nodes elect a leader and stamp messages for a while.
func (w *world) useTime() {
	w.pass(time.Second)
	for _, h := range w.running() {
		h.clock.MarkInUse()
	}
	w.pass(10 * time.Second)
}

// wantHeld checks that messages which were stamped early do not age early, and are kept at most extra longer.
func (h *host) wantHeld(early, extra time.Duration) {
	h.w.Helper()
	if lag := h.lag(day); lag < early-Tolerance || lag > early+extra+Tolerance {
		h.w.Fatalf("on node %d, messages that were stamped %v early age by a time that lags %v", h.id, early, lag)
	}
}

func TestCluster_TheThirdNodeKeepsMessagesThatWereStampedEarly(t *testing.T) {
	for name, returns := range map[string]func(a, b, c *host){
		"without a reboot":   func(_, _, c *host) { c.start() },
		"after a reboot":     func(_, _, c *host) { c.boot(0) },
		"in place of a peer": func(_, b, c *host) { b.stop(); c.boot(0) },
		"after the correction, with a clock that is ahead": func(a, b, c *host) {
			b.shift = 0
			a.w.pass(time.Minute)
			c.boot(year)
		},
		"after the others have restarted": func(a, b, c *host) {
			a.stop()
			b.stop()
			a.start()
			b.start()
			c.boot(0)
		},
		"after the others have rebooted with the right time": func(a, b, c *host) {
			a.reboot(0, 0)
			b.reboot(0, 0)
			c.boot(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, early := range []time.Duration{behind, MaxTrustedStop / 3} {
				w, a, b, c := stampEarly(t, early)
				returns(a, b, c)
				w.send(c, a) // the exchange that precedes a vote
				c.wantTime(0)
				c.wantHeld(early, stopBeyond)
				w.pass(time.Minute)
				for _, h := range w.running() {
					h.wantHeld(early, stopBeyond)
					h.wantLag(time.Minute/2, 0)
				}
			}
		})
	}
}

func TestCluster_ALearnedStepOutlivesTheNodesThatTookIt(t *testing.T) {
	w, a, b, c := stampEarly(t, behind)
	c.boot(0)
	w.pass(time.Second)
	for _, h := range w.hosts {
		h.stop()
	}
	a.stored, b.stored = nil, nil // their disks are replaced
	c.boot(0)
	a.boot(0)
	w.pass(time.Second)
	a.wantHeld(behind, stopBeyond)
	c.wantHeld(behind, stopBeyond)
}

func TestCluster_AFollowerKeepsWhatALeaderStampedEarlyByAnotherTime(t *testing.T) {
	w := newWorld(t, 3)
	w.pass(time.Second)
	a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
	b.stop()
	w.now += 2 * behind
	w.pass(time.Second)
	c.stop()
	a.reboot(0, 0)
	b.boot(-behind) // after its own stop, but before that of a
	w.useTime()
	a.wantTime(0)
	b.wantTime(-behind)

	b.stop()
	c.boot(0)
	w.pass(time.Second)
	a.wantHeld(behind, behind+time.Second) // the rest of the stop of b counts as a step too
	c.wantHeld(behind, behind+time.Second)
}

func TestCluster_ASharedStepEndsOnTimeDespiteDelaysAndReboots(t *testing.T) {
	const kept = time.Hour
	w, _, b, c := stampEarly(t, behind)
	b.shift, w.delay = 0, 200*time.Millisecond
	c.boot(0)
	w.pass(5 * time.Second)
	end := w.now + kept
	for i := 0; w.now < end-6*time.Minute; i++ {
		h := w.hosts[i%3]
		h.stop()
		w.pass(5 * time.Minute)
		h.boot(0)
		w.pass(5 * time.Second)
		h.wantLag(kept, behind+stopBeyond)
	}
	w.pass(end - w.now + 5*time.Second)
	for _, h := range w.hosts {
		h.wantLag(kept, 0)
		h.wantLag(day, behind+stopBeyond)
	}
}

func TestCluster_StepsThatAreTakenBackLeaveNothing(t *testing.T) {
	w := newWorld(t, 3)
	w.delay = 20 * time.Millisecond
	w.pass(time.Second)
	for range 2 * maxSteps {
		for _, shift := range []time.Duration{year, 0} {
			for _, h := range w.hosts {
				h.shift = shift
			}
			w.pass(2 * time.Second)
			for _, h := range w.hosts {
				h.wantLag(day, shift)
			}
		}
	}
}

func TestCluster_ANodeThatAlternatesBetweenTwoTimesAddsUpNoSteps(t *testing.T) {
	w := newWorld(t, 3)
	a := w.hosts[0]
	w.hosts[2].shift = -Tolerance / 2
	for i := range 200 {
		a.shift = time.Duration(1-2*(i%2)) * Tolerance * 9 / 10
		w.pass(time.Second)
	}
	for _, h := range w.hosts {
		if lag := h.lag(day); lag > 2*Tolerance {
			t.Errorf("node %d ages data by a time that lags %v", h.id, lag)
		}
	}
}

func TestCluster_ALongStopOfOneNodeHoldsNothingBack(t *testing.T) {
	w := newWorld(t, 3)
	w.pass(time.Second)
	a, b := w.hosts[0], w.hosts[1]
	a.reboot(3*day, 0)
	a.clock.Receive(b.id, b.clock.Report(a.id))
	a.clock.Tick()
	a.clock.MarkInUse() // the leader's heartbeat arrives before its clock is measured
	w.pass(time.Second)
	for _, h := range w.hosts {
		h.wantLag(day, 0)
	}
}

func TestSteps_MergeKeepsTheLargerSumOfEveryPeriod(t *testing.T) {
	const now = 100 * time.Minute
	rng := rand.New(rand.NewPCG(1, 0))
	draw := func() (s Steps) {
		for at := time.Duration(0); at < now; at += time.Duration(1+rng.IntN(30)) * time.Minute {
			s = s.With(at, time.Duration(rng.IntN(10))*time.Hour)
		}
		return s
	}
	for range 200 {
		a, b := draw(), draw()
		merged := a.merge(b).merge(b).merge(a)
		for period := time.Second; period < 2*now; period += time.Minute {
			if got, want := merged.Within(now, period), max(a.Within(now, period), b.Within(now, period)); got != want {
				t.Fatalf("%v and %v merge to %v within %v, want %v", a, b, got, period, want)
			}
		}
	}
}

func TestCluster_APausedNodeTakesNoStepFromAReportThatWaited(t *testing.T) {
	for _, pause := range []time.Duration{2500 * time.Millisecond, 10 * time.Minute} {
		w := newWorld(t, 3)
		w.pass(time.Minute)
		paused, peer, third := w.hosts[0], w.hosts[1], w.hosts[2]
		paused.clock.Disconnected(peer.id)
		paused.clock.Disconnected(third.id)
		w.now += Interval
		w.send(third, peer) // the peer has the newer confirmation
		peer.clock.Receive(paused.id, paused.clock.Report(peer.id))
		response := peer.clock.Report(paused.id)

		w.now += pause
		paused.clock.Receive(peer.id, response)
		paused.wantTime(0)
		w.pass(2 * Interval)
		if lag := paused.lag(day); lag != 0 {
			t.Errorf("after a pause of %v, data ages by a time that lags %v", pause, lag)
		}
	}
}
