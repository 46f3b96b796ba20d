package replica

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// changeFitness gives random hosts random reasons not to lead, beside the other faults. The last ones stay, so the
// cluster must come to rest with any number of unfit nodes.
func (w *world) changeFitness() {
	w.after(w.between(200*time.Millisecond, 2*time.Second), func() {
		if w.calm {
			return
		}
		h := w.hosts[w.rng.IntN(len(w.hosts))]
		if lead, _, _ := w.roles(); lead != nil && w.chance(0.4) {
			h = lead
		}
		h.unfit = [...]Unfitness{0, 0, StalledLoop, WrongClock, StalledLoop | WrongClock}[w.rng.IntN(5)]
		w.saw("fitness changed")
		w.changeFitness()
	})
}

// checkUnfitHandover fails if a process hands over twice without a pause.
func (h *host) checkUnfitHandover() {
	// The clocks' rates differ, and an output may wait while the process is paused.
	if since := h.w.now - h.handedAt; h.handedBy == h.node && since < minUnfitBackoff/2 {
		h.w.fail("node %d hands over again after %v", h.id, since)
	}
	h.handedBy, h.handedAt = h.node, h.w.now
}

func (w *world) awaitServer(t *testing.T, limit time.Duration, want *host) {
	t.Helper()
	w.until(t, limit, "the expected node serves", func() bool { return w.server() == want })
}

func TestFitness_UnfitLeaderHandsOverToTheFitNode(t *testing.T) {
	for _, reason := range []Unfitness{StalledLoop, WrongClock} {
		forEachSeed(t, func(t *testing.T, w *world) {
			old := w.server()
			unfit, fit := w.others(old)
			epoch := old.node.persistentState.Promised
			unfit.unfit = WrongClock
			w.runFor(t, time.Second)
			old.unfit = reason
			w.awaitServer(t, DefaultLease, fit)
			w.runFor(t, 5*time.Second)
			if got := fit.node.persistentState.Promised; got != epoch+1 {
				t.Errorf("epoch %d, want %d", got, epoch+1)
			}
		})
	}
}

func TestFitness_UnfitLeaderStaysWithoutASuccessor(t *testing.T) {
	for name, prepare := range map[string]func(w *world, a, b *host){
		"both others are unfit":       func(_ *world, a, b *host) { a.unfit, b.unfit = StalledLoop, 1<<9 },
		"no majority without it":      func(_ *world, a, _ *host) { a.crash() },
		"the fit node lags":           func(w *world, a, b *host) { a.unfit = WrongClock; w.jamFor(b, time.Hour) },
		"the fit node's disk is full": func(_ *world, a, b *host) { a.unfit, b.disk.fullUntil = WrongClock, time.Hour },
		"the fit node cannot stand":   func(_ *world, a, b *host) { a.unfit = WrongClock; b.input(b.node.Resign) },
	} {
		t.Run(name, func(t *testing.T) {
			w := calmWorld(t, 1)
			lead := w.server()
			epoch := lead.node.persistentState.Promised
			a, b := w.others(lead)
			prepare(w, a, b)
			w.runFor(t, 2*DefaultQuorumTimeout)
			lead.unfit = StalledLoop
			w.runFor(t, 10*time.Second)
			if w.server() != lead || lead.node.persistentState.Promised != epoch {
				t.Errorf("it is %s in epoch %d", lead.node.Role(), lead.node.persistentState.Promised)
			}
		})
	}
}

func TestFitness_UnfitLeaderSkipsANomineeThatDeclines(t *testing.T) {
	forEachSeed(t, func(t *testing.T, w *world) {
		old := w.server()
		a, b := w.others(old)
		if a.id > b.id {
			a, b = b, a
		}
		a.input(a.node.Resign)
		old.unfit = StalledLoop
		w.awaitServer(t, 3*DefaultLease, b)
	})
}

func TestFitness_FitNodeWinsTheElection(t *testing.T) {
	forEachSeed(t, func(t *testing.T, w *world) {
		old := w.server()
		fit, unfit := w.others(old)
		if fit.id < unfit.id {
			fit, unfit = unfit, fit // the unfit node has the better rank
		}
		unfit.unfit = WrongClock
		w.runFor(t, time.Second)
		epoch := old.node.persistentState.Promised
		// However long there was no majority, the fit node goes first once there is one.
		w.setPartition(fit, unfit, true)
		old.crash()
		w.runFor(t, 10*time.Second)
		w.setPartition(fit, unfit, false)
		w.awaitServer(t, 3*time.Second, fit)
		if got := fit.node.persistentState.Promised; got != epoch+1 {
			t.Errorf("epoch %d, want %d", got, epoch+1)
		}
	})
}

func TestFitness_UnfitNodeLeadsIfNoOtherCan(t *testing.T) {
	forEachSeed(t, func(t *testing.T, w *world) {
		old := w.server()
		unfit, other := w.others(old)
		unfit.unfit = WrongClock
		other.input(other.node.Resign) // it votes, but does not campaign
		w.runFor(t, time.Second)
		old.crash()
		w.awaitServer(t, (unfitDelayLeaseMultiple+2)*DefaultLease, unfit)
	})
}

func TestFitness_HandoversBackOffWhenTheCauseFollowsTheLeader(t *testing.T) {
	w := calmWorld(t, 1)
	w.quiet = true
	first := w.server().node.persistentState.Promised
	for w.now < 5*time.Minute {
		for _, h := range w.hosts {
			h.unfit = 0
			if h.node.role == leader {
				h.unfit = StalledLoop
			}
		}
		w.runFor(t, time.Second)
	}
	// At once, and after 15, 30, 60 and 120 s.
	if got := w.server().node.persistentState.Promised - first; got != 5 {
		t.Errorf("%d handovers, want 5", got)
	}
}

func TestFitness_FullLeaderAvoidsAnUnfitNode(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, roomy)
	s.join(3, Space{Room: DefaultMinRoom})
	s.do(func(now time.Duration) { s.n.SetSpace(now, full) })
	for end := s.now + 2*fullDiskHandoverDelay; s.now < end && s.n.role == leader; s.advanceTime(DefaultHeartbeat) {
		s.recv(2, Message{
			Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: 2, Space: roomy, Unfit: WrongClock,
		})
		s.ackHeartbeats(map[NodeID]Space{3: {Room: DefaultMinRoom}})
	}
	if to := s.resignation().To; to != 3 {
		t.Errorf("it hands over to node %d", to)
	}
}

func TestFitness_TransferToAnUnfitNodeIsRefusedWithTheReason(t *testing.T) {
	s := nominating(t)
	s.recv(2, Message{Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: 2, Unfit: WrongClock})
	err := s.transfer()
	if !errors.Is(err, ErrNomineeUnfit) || !strings.Contains(err.Error(), "clock") || !s.n.Serving(s.now) {
		t.Errorf("serving %v, error %v", s.n.Serving(s.now), err)
	}
}

// A leader may nominate a node before it hears that the node is unfit.
func TestFitness_UnfitNomineeDeclines(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.follow(2)
	s.do(func(now time.Duration) { s.n.SetUnfitness(now, StalledLoop) })
	s.clear()
	s.recv(2, Message{Kind: KindHeartbeat, Epoch: 2, Nominated: true})
	if m := s.only(KindHeartbeatAck).Message; m.Reason != NoVote || m.Unfit != StalledLoop || s.n.Nominated(s.now) {
		t.Errorf("responded %+v", m)
	}
}
