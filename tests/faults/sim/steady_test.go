package sim

import (
	"testing"
	"time"
)

func TestSteady_ALeaderGoesWhileARoundIsHeld(t *testing.T) {
	for name, leave := range map[string]func(s *scenario, leader *host){
		"transfer": func(s *scenario, leader *host) { s.transferLeadership(s.w.hosts[leader.id%3]) },
		"shutdown": func(_ *scenario, leader *host) {
			leader.stop()
			leader.start()
		},
		"power cut": func(_ *scenario, leader *host) {
			leader.cutPower()
			leader.start()
		},
		// It resumes with the round still open, and learns of its successor.
		"deposed": func(s *scenario, leader *host) {
			leader.standStill()
			s.w.after(takeover, leader.goOn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := formed(t)
			w := s.w
			p := s.addSteady()
			newMonitor(w).run()
			w.run(w.now+3*time.Second, nil)
			leader := w.leader()
			epoch := leader.node.Status().Epoch
			s.burst(p, steadyBurst)
			w.run(w.now+time.Second, func() bool { return w.seen[roundHeld] > 0 })
			if w.seen[roundHeld] == 0 {
				t.Fatalf("no round was held: %s", w.report())
			}
			leave(s, leader)
			w.run(w.now+takeover+time.Second, nil)
			s.settles(t)
			if w.leader().node.Status().Epoch == epoch {
				t.Error("the leader never stepped down")
			}
			s.concludes(t)
		})
	}
}
