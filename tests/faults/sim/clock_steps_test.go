package sim

import (
	"testing"
	"time"
)

func TestClockSteps_ReachANodeThatWasDownBeforeItLeads(t *testing.T) {
	const behind = 20 * time.Second
	for name, crash := range map[string]bool{"the others keep running": false, "the others crash at once": true} {
		t.Run(name, func(t *testing.T) {
			s := formed(t)
			w := s.w
			a, b, third := w.hosts[0], w.hosts[1], w.hosts[2]
			boot := func(h *host, offset time.Duration) {
				h.clock.boots++
				h.setClock(offset, 0)
				h.start()
			}
			w.run(w.now+2*time.Second, nil)
			for _, h := range w.hosts {
				h.stop()
			}
			w.run(w.now+behind+time.Second, nil)
			boot(a, 0)
			boot(b, -behind)
			w.run(w.now+time.Minute, func() bool { return s.serving() != nil })
			if h := s.serving(); h == nil || h.node.WallClock().Ms() > unixMs(w.now-behind+clockError) {
				t.Fatalf("no leader uses the clock that is behind; failure: %q", w.failed)
			}
			if crash {
				a.kill()
				b.kill()
				boot(a, 0)
				boot(b, 0)
			}

			boot(third, 0)
			for end := w.now + time.Minute; s.serving() != third; {
				if w.now > end || w.failed != "" {
					t.Fatalf("the third node does not lead; failure: %q", w.failed)
				}
				s.transferLeadership(third)
				w.run(w.now+time.Second, func() bool { return s.serving() == third })
			}
			clock := third.node.WallClock()
			lag := time.Duration(unixMs(w.now)-clock.AgingMs(longLife)) * time.Millisecond
			if (lag - behind).Abs() > clockError {
				t.Errorf("messages that were stamped %v early age by a time that lags %v", behind, lag)
			}
			w.run(w.now+2*agingLife, nil)
			if clock.AgingMs(agingLife) != clock.Ms() {
				t.Error("removal by age has not resumed after one retention period")
			}
		})
	}
}
