package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// stallScenarios check how a cluster leaves a leader whose disk has stalled. Each returns what went wrong, and must do
// so under each of its mutants.
var stallScenarios = []struct {
	name    string
	run     func(*testing.T) error
	mutants []string
}{
	{"a stalled leader is replaced", stalledLeaderIsReplaced,
		[]string{"stalled-leader-stays", "leader-named-after-persist"}},
	{"a transfer needs no write of the old leader", transferNeedsNoWrite, []string{"handover-releases-one"}},
	{"the successor campaigns first", successorCampaignsFirst, []string{"third-node-competes"}},
	{"equally slow disks keep their leader", equallySlowDisksKeepTheLeader, []string{"stall-ignores-followers"}},
	{"a pause is no stall", pauseIsNoStall, []string{"pause-counts-as-stall"}},
	{"the drain is bounded", drainIsBounded, []string{"handover-skips-drain", "drain-never-ends"}},
}

func TestStall_Scenarios(t *testing.T) {
	for _, s := range stallScenarios {
		t.Run(s.name, func(t *testing.T) {
			if err := s.run(t); err != nil {
				t.Error(err)
			}
		})
	}
}

func (h *host) hangDisk() { h.disk.hungFrom, h.disk.hungUntil = h.w.now, h.w.now+time.Hour }

func stalledLeaderIsReplaced(t *testing.T) error {
	for seed := uint64(1); seed <= 10; seed++ {
		w := calmWorld(t, seed)
		w.runFor(t, followerLagWindow)
		old := w.server()
		epoch := old.disk.state.Promised
		old.hangDisk()
		w.runFor(t, time.Second)
		next := w.server()
		switch {
		case next == nil || next == old || next.disk.state.Promised != epoch+1:
			return fmt.Errorf("seed %d: no other node serves in the next epoch", seed)
		case old.disk.state.Promised != epoch:
			return fmt.Errorf("seed %d: the hung disk stored a promise", seed)
		case old.node.AnnouncedLeader(old.clock()) != next.id:
			return fmt.Errorf("seed %d: the old leader does not name its successor", seed)
		case old.node.AnnouncedLeader(old.clock()+DefaultLease) != 0:
			return fmt.Errorf("seed %d: the old leader would name a silent successor", seed)
		}
	}
	return nil
}

func transferNeedsNoWrite(t *testing.T) (err error) {
	w := calmWorld(t, 1)
	old := w.server()
	target, _ := w.others(old)
	old.input(func(now time.Duration) { old.node.Nominate(now, target.id) })
	w.runFor(t, DefaultHeartbeat)
	old.hangDisk()
	old.input(func(now time.Duration) { err = old.node.Transfer(now) })
	w.runFor(t, DefaultLease/2)
	if w.server() != target {
		return errors.Join(err, errors.New("the target does not serve"))
	}
	return err
}

func successorCampaignsFirst(t *testing.T) error {
	for seed := uint64(1); seed <= 10; seed++ {
		w := calmWorld(t, seed)
		w.runFor(t, time.Second)
		old := w.server()
		_, successor := w.others(old)
		old.input(func(now time.Duration) { old.node.Outpaced(now, successor.id) })
		w.runFor(t, DefaultLease/2)
		if w.server() != successor {
			return fmt.Errorf("seed %d: the successor does not serve", seed)
		}
	}
	return nil
}

// leadingTwoVoters returns a leader whose followers have flushed all its 9 rounds.
func leadingTwoVoters(t *testing.T) *nodeRig {
	s := nominating(t)
	s.do(func(now time.Duration) { s.n.Nominate(now, 0) })
	return s
}

// followersFlushed reports a log that ends at last, and that both followers have flushed up to flushed.
func (s *nodeRig) followersFlushed(last, flushed Index) {
	s.progress(last, flushed, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: flushed},
		PeerProgress{Node: 3, Instance: 3, Voter: true, Flushed: flushed})
}

// observeWrite lets d pass, and reports whether a write that began at the given time ever counted as stalled.
func (s *nodeRig) observeWrite(began, d time.Duration) (stalled bool) {
	for end := s.now + d; s.now < end; {
		s.advanceTime(50 * time.Millisecond)
		s.ack(2, Voter)
		s.ack(3, Voter)
		stalled = s.n.ObserveWrite(s.now, s.now-began) || stalled
	}
	return stalled
}

// Every write takes equally long, but the leader's begins later, as it does behind an earlier write.
func equallySlowDisksKeepTheLeader(t *testing.T) error {
	for _, takes := range []time.Duration{600 * time.Millisecond, time.Second, 1900 * time.Millisecond} {
		for _, later := range []time.Duration{0, takes / 2, takes} {
			s := leadingTwoVoters(t)
			began := s.now + later
			s.followersFlushed(10, 9)
			stalled := s.observeWrite(began, takes)
			s.followersFlushed(10, 10)
			if s.observeWrite(began, later) || stalled {
				return fmt.Errorf("a write of %v that begins %v after the followers' counts as stalled", takes, later)
			}
		}
	}
	return nil
}

// The host measures the write as the engine does.
func pauseIsNoStall(t *testing.T) error {
	const pollEvery = 50 * time.Millisecond
	s := leadingTwoVoters(t)
	var write stat.OldestWrite
	write.Reset(func() time.Duration { return s.now })
	write.Set(s.now)
	observe := func(d time.Duration) (stalled bool) {
		for range d / pollEvery {
			s.advanceTime(pollEvery)
			s.ack(2, Voter)
			s.ack(3, Voter)
			stalled = s.n.ObserveWrite(s.now, write.Poll(pollEvery)) || stalled
		}
		return stalled
	}
	observe(DefaultHeartbeat)
	s.now += 700 * time.Millisecond
	if observe(maxLeaderWriteAge - DefaultHeartbeat) {
		return errors.New("the pause counts toward the write's age")
	}
	if !observe(pollEvery) {
		return errors.New("a write that still hangs after the pause is not noticed")
	}
	return nil
}

// draining returns a leader with a stalled disk, whose nominee has just confirmed.
func draining(t *testing.T) *nodeRig {
	s := leadingTwoVoters(t)
	s.do(func(now time.Duration) { s.n.SetUnfitness(now, StalledDisk) })
	s.ack(2, Voter)
	return s
}

func drainIsBounded(t *testing.T) error {
	s := draining(t)
	s.advanceTime(maxDrainTime - time.Millisecond)
	if !slices.Equal(outputs[Drain](s), []Drain{{Successor: 2}}) || !s.n.Serving(s.now) {
		return errors.New("the host gets no time to drain")
	}
	s.advanceTime(time.Millisecond)
	if s.n.Serving(s.now) {
		return errors.New("the leader keeps waiting for its host")
	}
	return nil
}

func TestDrain_EndsWhenTheSuccessorHasEverythingEvenIfTheDiskRecovers(t *testing.T) {
	s := draining(t)
	s.do(func(now time.Duration) { s.n.SetUnfitness(now, 0) })
	s.do(func(now time.Duration) { s.n.Nominate(now, 0) })
	s.followersFlushed(10, 9)
	s.do(s.n.Drained)
	if !s.n.Draining() {
		t.Fatal("the drain ended before the successor had the last round")
	}
	s.followersFlushed(10, 10)
	s.do(s.n.Drained)
	if m := s.resignation(); m.To != 2 || m.Message.Unfit != StalledDisk || s.n.Draining() {
		t.Errorf("sent %+v", m)
	}
}

func TestStall_ALeaderWithOneFollowerStaysFit(t *testing.T) {
	s := leadingTwoVoters(t)
	s.do(func(now time.Duration) { s.n.Disconnected(now, 3) })
	if s.observeWrite(s.now, time.Second) {
		t.Error("it is unfit, although no majority exists without it")
	}
}

func TestCandidate_AsksAgainIfItsRequestOvertookTheResignation(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.campaign()
	s.recv(3, Message{Kind: KindRefuse, Epoch: 1, Session: 2, Reason: LeaseRuns})
	s.clear()
	s.advanceTime(DefaultHeartbeat)
	if !slices.ContainsFunc(s.sent(KindPrepare), func(m SendMessage) bool { return m.To == 3 }) {
		t.Error("it waits for the other node, whose disk may hang")
	}
}
