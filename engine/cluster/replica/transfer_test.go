package replica

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// nominating returns a leader of two current followers that has just nominated node 2.
func nominating(t *testing.T) *nodeRig {
	t.Helper()
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, roomy)
	s.join(3, roomy)
	s.progress(9, 9, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 9}, PeerProgress{Node: 3, Instance: 3, Voter: true, Flushed: 9})
	s.runHeartbeats(DefaultHeartbeat, map[NodeID]Space{2: roomy, 3: roomy})
	s.advanceTime(time.Millisecond)
	s.clear()
	s.do(func(now time.Duration) { s.n.Nominate(now, 2) })
	return s
}

func (s *nodeRig) transfer() (err error) {
	s.do(func(now time.Duration) { err = s.n.Transfer(now) })
	return err
}

func TestTransfer_ResignsInFavorOfTheNominee(t *testing.T) {
	s := nominating(t)
	beats := s.sent(KindHeartbeat)
	if len(beats) != 2 || !beats[0].Message.Nominated || beats[1].Message.Nominated {
		t.Fatalf("heartbeats: %+v", beats)
	}
	s.ack(2, Voter)
	if flushed, err := s.n.NomineeReady(s.now); !flushed || err != nil {
		t.Fatalf("flushed %v, %v", flushed, err)
	}
	if err := s.transfer(); err != nil || s.n.Serving(s.now) {
		t.Fatalf("serving %v, %v", s.n.Serving(s.now), err)
	}
	if m := s.resignation(); m.To != 2 || !m.Message.Nominated {
		t.Errorf("sent %+v", m)
	}
}

func TestTransfer_RefusesAnUnfitNominee(t *testing.T) {
	respond := func(s *nodeRig, m Message) {
		m.Kind, m.Epoch, m.Sent, m.Instance = KindHeartbeatAck, s.n.persistentState.Promised, s.now, 2
		s.recv(2, m)
	}
	rejoin := func(as Standing) func(*nodeRig) {
		return func(s *nodeRig) {
			s.do(func(now time.Duration) { s.n.Connected(now, 2) })
			s.recv(2, Message{Kind: KindInstallAck, Epoch: s.n.persistentState.Promised, Session: s.n.peer(2).installSessionID, Instance: 2, Standing: as, Ends: s.ends})
			s.ack(2, as)
		}
	}
	for name, c := range map[string]struct {
		happens func(*nodeRig)
		want    error
	}{
		"silent since the nomination": {func(*nodeRig) {}, ErrNomineeDown},
		"disconnected":                {func(s *nodeRig) { s.ack(2, Voter); s.n.Disconnected(s.now, 2) }, ErrNomineeDown},
		"learner":                     {rejoin(Learner), ErrNomineeLearner},
		"suspect":                     {rejoin(Suspect), ErrNomineeSuspect},
		"full":                        {func(s *nodeRig) { respond(s, Message{Space: full}) }, ErrNomineeFull},
		"declines":                    {func(s *nodeRig) { respond(s, Message{Reason: NoVote}) }, ErrNomineeDeclines},
		"far behind": {func(s *nodeRig) {
			s.ack(2, Voter)
			s.progress(99, 99, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 9, LagBytes: MaxTransferLag})
		}, ErrNomineeBehind},
	} {
		t.Run(name, func(t *testing.T) {
			s := nominating(t)
			c.happens(s)
			if err := s.transfer(); !errors.Is(err, c.want) || !s.n.Serving(s.now) {
				t.Errorf("serving %v, error %v, want %v", s.n.Serving(s.now), err, c.want)
			}
		})
	}
}

func TestNominee_StandsWithoutDelayAndStopsWaitingWhenWithdrawn(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.follow(2)
	for _, nominated := range []bool{true, false, true} {
		s.recv(2, Message{Kind: KindHeartbeat, Epoch: 2, Nominated: nominated})
		if s.n.Nominated(s.now) != nominated {
			t.Fatalf("Nominated is not %v", nominated)
		}
	}
	if s.n.Nominated(s.now + DefaultLease) {
		t.Error("the nomination outlives the lease")
	}
	s.recv(2, Message{Kind: KindResign, Epoch: 2, Nominated: true})
	s.do(s.n.Tick)
	if len(s.sent(KindPreVote)) != 2 {
		t.Errorf("it is %s", s.n.Role())
	}
}

func TestNominee_IsTakingOverHoweverLongTheElectionTakes(t *testing.T) {
	for name, end := range map[string]func(*nodeRig){
		"it serves": func(s *nodeRig) {
			s.lead()
			if !s.n.Nomination().TakingOver(s.now) {
				s.t.Error("it must be taking over until it serves")
			}
			s.join(2, roomy)
			s.runHeartbeats(DefaultHeartbeat, map[NodeID]Space{2: roomy})
		},
		"another leads": func(s *nodeRig) {
			for range 2 { // the first heartbeat makes it follow
				s.recv(3, Message{Kind: KindHeartbeat, Epoch: 9})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newNodeRig(t, formed(1))
			s.follow(2)
			s.recv(2, Message{Kind: KindResign, Epoch: 2, Nominated: true})
			s.advanceTime(3 * DefaultLease)
			if takingOver := s.n.Nomination().TakingOver(s.now); s.n.Nominated(s.now) || !takingOver {
				t.Fatalf("after three leases: nominated %v, taking over %v", s.n.Nominated(s.now), takingOver)
			}
			s.clear()
			end(s)
			if s.n.Nomination().TakingOver(s.now) {
				t.Error("it is still taking over")
			}
		})
	}
}

func TestNominee_IsNotTakingOverFromALeaderThatFailsBeforeItResigns(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.follow(2)
	s.recv(2, Message{Kind: KindHeartbeat, Epoch: 2, Nominated: true})
	if !s.n.Nomination().TakingOver(s.now) || s.n.Nomination().TakingOver(s.now+DefaultLease) {
		t.Error("without a resignation, it must be taking over for one lease")
	}
}

func TestNominee_DeclinesWithAStalledDisk(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.follow(2)
	s.do(func(now time.Duration) { s.n.DiskStalled(now, true) })
	s.clear()
	s.recv(2, Message{Kind: KindHeartbeat, Epoch: 2, Nominated: true})
	if m := s.only(KindHeartbeatAck).Message; m.Reason != NoVote || s.n.Nominated(s.now) {
		t.Errorf("responded %+v", m)
	}
}

func TestStepDown_HasAnErrorCodeUnlessRequested(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(*nodeRig)
		want    protocol.ErrorCode
	}{
		"transfer":     {func(s *nodeRig) { _ = s.transfer() }, 0},
		"shutdown":     {func(s *nodeRig) { s.do(s.n.Resign) }, 0},
		"failed disk":  {func(s *nodeRig) { s.do(s.n.DiskFailed) }, protocol.CodeStaleLeaderEpoch},
		"higher epoch": {func(s *nodeRig) { s.recv(3, Message{Kind: KindHeartbeat, Epoch: 6}) }, protocol.CodeStaleLeaderEpoch},
	} {
		t.Run(name, func(t *testing.T) {
			s := nominating(t)
			s.ack(2, Voter)
			c.happens(s)
			events := slices.DeleteFunc(outputs[Event](s), func(e Event) bool { return e.What != EventSteppedDown })
			if len(events) != 1 || events[0].Code != c.want {
				t.Errorf("events %+v, want one with code %#x", events, uint16(c.want))
			}
		})
	}
}

// A bulk catch-up can end below the log's floor. The live stream then brings the rest, without another fence.
func TestNominee_AcceptsOnceItsLogHasReachedItsFloor(t *testing.T) {
	s := newNodeRig(t, formed(1), End{Last: Point{1, 10}, Floor: Point{1, 90}})
	s.follow(2)
	respond := func() Reason {
		for range 2 {
			s.clear()
			s.recv(2, Message{Kind: KindHeartbeat, Epoch: 2, Nominated: true})
		}
		return s.only(KindHeartbeatAck).Message.Reason
	}
	if respond() != NoVote {
		t.Error("it accepts with an incomplete log")
	}
	s.ends[0].Last = Point{2, 91}
	if respond() != 0 || !s.n.Nominated(s.now) {
		t.Error("it declines with a complete log")
	}
}
