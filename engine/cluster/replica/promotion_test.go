package replica

import (
	"slices"
	"testing"
	"time"
)

// confirmed returns a heartbeat that gives this node a promotion target.
func confirmed(s *nodeRig, ends ...Index) Message {
	m := Message{Kind: KindHeartbeat, Epoch: s.n.persistentState.Promised, Confirmed: true, Instance: s.n.Instance()}
	for _, i := range ends {
		m.Ends = append(m.Ends, End{Last: Point{Epoch: m.Epoch, Index: i}})
	}
	return m
}

func (s *nodeRig) acked(log int, index Index) {
	s.do(func(now time.Duration) {
		s.n.Progress(now, log, &Progress{Epoch: s.n.persistentState.Promised, Last: index, Flushed: index, Acked: index})
	})
}

func TestNode_BecomesVoterAtThePromotionTarget(t *testing.T) {
	for _, standing := range []Standing{Learner, Suspect} {
		state := formed(4)
		state.Learner, state.Suspect = standing == Learner, standing == Suspect
		s := newNodeRig(t, state)
		s.follow(5)
		if f := outputs[FollowLeader](s); len(f) != 1 || f[0].Voter {
			t.Fatalf("%v: %+v", standing, f)
		}
		s.acked(0, 100)
		s.acked(1, 100)
		if s.n.Standing() != standing {
			t.Fatalf("%v: it counts without the leader's word", standing)
		}
		other := confirmed(s, 10, 10)
		other.Instance++
		s.recv(2, other)
		if s.n.Standing() != standing {
			t.Fatalf("%v: it believed what was said to an earlier instance", standing)
		}
		s.recv(2, confirmed(s, 110, 120))
		s.acked(0, 110)
		s.acked(1, 119)
		s.clear()
		s.holdPersist = true
		if s.n.Standing() != standing {
			t.Fatalf("%v: it counts too early", standing)
		}
		s.acked(1, 120)
		if p := s.persists; len(p) != 1 || p[0].State.Learner || p[0].State.Suspect || s.n.Standing() != standing {
			t.Fatalf("%v: %+v, %v", standing, p, s.n.Standing())
		}
		s.holdPersist = false
		s.release()
		s.drain()
		if f := outputs[FollowLeader](s); s.n.Standing() != Voter || len(f) != 1 || !f[0].Voter {
			t.Errorf("%v: %v, %+v", standing, s.n.Standing(), f)
		}
	}
}

func TestNode_PromotionTargetExpiresWithItsEpoch(t *testing.T) {
	state := formed(4)
	state.Suspect = true
	s := newNodeRig(t, state)
	s.follow(5)
	s.recv(2, confirmed(s, 110, 120))
	s.follow(6)
	s.acked(0, 200)
	s.acked(1, 200)
	if s.n.Standing() != Suspect {
		t.Error("it counts with the word of a leader that leads no more")
	}
}

func TestNode_SendsPromotionTargetOnlyWhenAllLogsExcludeThePeer(t *testing.T) {
	s := newNodeRig(t, formed(4))
	s.lead()
	install := func() Message {
		s.clear()
		s.do(func(now time.Duration) { s.n.Connected(now, 3) })
		return s.only(KindInstall).Message
	}
	heartbeat := func() Message {
		s.clear()
		s.advanceTime(DefaultHeartbeat)
		for _, m := range s.sent(KindHeartbeat) {
			if m.To == 3 {
				return m.Message
			}
		}
		t.Fatal("no heartbeat")
		return Message{}
	}
	s.recv(3, Message{Kind: KindInstallAck, Epoch: 5, Session: install().Session, Instance: 33, Standing: Learner, Ends: make([]End, 2)})
	if j := outputs[PeerJoined](s); len(j) != 1 || j[0].Voter || j[0].Instance != 33 {
		t.Fatalf("%+v", j)
	}
	s.ack(2, Voter)
	if heartbeat().Confirmed {
		t.Error("confirmed before the logs know that the node doesn't count")
	}
	mark := PeerProgress{Node: 3, Instance: 33}
	s.do(func(now time.Duration) {
		s.n.Progress(now, 0, &Progress{Epoch: 5, Leading: true, Last: 10, Commit: 8, Peers: []PeerProgress{mark}})
	})
	s.ack(2, Voter)
	if heartbeat().Confirmed {
		t.Error("confirmed before both logs know")
	}
	s.progress(12, 8, mark)
	s.recv(3, Message{Kind: KindHeartbeatAck, Epoch: 5, Sent: s.now, Instance: 33, Standing: Learner})
	if heartbeat().Confirmed {
		t.Error("confirmed before a voter has renewed the lease since")
	}
	s.progress(20, 9, mark)
	s.ack(2, Voter)
	if m := heartbeat(); !m.Confirmed || m.Instance != 33 || m.Ends[0].Last != (Point{5, 12}) || m.Ends[1].Last != (Point{5, 12}) {
		t.Errorf("%+v: the logs ended at 12 when both knew", m)
	}
	// Another instance: everything from the beginning.
	s.clear()
	s.recv(3, Message{Kind: KindHeartbeatAck, Epoch: 5, Sent: s.now, Instance: 34, Standing: Learner})
	if !has[PeerLeft](s) || heartbeat().Confirmed {
		t.Error("another instance is taken for the one before")
	}
	old := s.sent(KindInstall)[0].Message.Session - 1
	s.recv(3, Message{Kind: KindInstallAck, Epoch: 5, Session: old, Instance: 33, Ends: make([]End, 2)})
	if has[PeerJoined](s) {
		t.Error("an answer to an earlier question binds")
	}
}

func TestNode_ADamagedNodeStopsCountingAndLeading(t *testing.T) {
	s := newNodeRig(t, formed(4))
	s.lead()
	s.ack(2, Voter)
	s.clear()
	was := s.n.Instance()
	s.do(s.n.Damaged)
	if s.n.Standing() != Suspect || !s.n.State().Suspect || s.n.role != follower || !has[StopServing](s) || s.n.Instance() == was {
		t.Errorf("%v, %+v, %s", s.n.Standing(), s.n.State(), s.n.Role())
	}
	for _, third := range []Standing{Voter, Suspect} {
		for range 500 {
			s.advanceTime(10 * time.Millisecond)
			for _, m := range s.sent(KindPreVote) {
				s.recv(m.To, Message{Kind: KindPreVoteAck, Session: m.Message.Session, Granted: true, Standing: map[NodeID]Standing{2: third, 3: Suspect}[m.To]})
			}
			s.clear()
		}
		if stands := s.n.role == candidate; stands != (third == Suspect) {
			t.Errorf("a %v is there; it stands for election: %t", third, stands)
		}
	}
}

// If all nodes have lost everything, as when their devices are not mounted, an empty cluster must not start.
func TestNode_SuspectsWithoutAnythingElectNobody(t *testing.T) {
	for _, last := range []Point{{}, {Epoch: 3, Index: 9}} {
		state := formed(4)
		state.Suspect = true
		s := newNodeRig(t, state)
		s.ends = []End{{Last: last}, {Last: last}}
		for range 300 {
			s.advanceTime(10 * time.Millisecond)
			for _, m := range s.sent(KindPreVote) {
				s.recv(m.To, Message{Kind: KindPreVoteAck, Session: m.Message.Session, Granted: true, Standing: Suspect})
			}
			for _, m := range s.sent(KindPrepare) {
				s.recv(m.To, Message{Kind: KindPromise, Epoch: m.Message.Epoch, Standing: Suspect, Ends: slices.Clone(s.ends)})
			}
			if s.n.role == leader {
				break
			}
		}
		if empty := last == (Point{}); (s.n.role == leader) == empty || s.saw(EventDataLost) != empty {
			t.Errorf("logs that end at %v: it is %s, and tells that data is lost: %t", last, s.n.Role(), s.saw(EventDataLost))
		}
	}
}

func TestNode_ReportsThatPeersLostTheirData(t *testing.T) {
	for _, c := range []struct {
		others [2]Standing
		tells  bool
	}{
		{[2]Standing{Learner, Learner}, true},
		{[2]Standing{Suspect, Learner}, true}, // the learner may be the one that has what the suspect lacks
		{[2]Standing{Voter, Learner}, false},
	} {
		s := newNodeRig(t, formed(4))
		told := 0
		for end := s.now + dataLostEventInterval + time.Minute; s.now < end; {
			s.clear()
			s.advanceTime(100 * time.Millisecond)
			for _, m := range s.sent(KindPreVote) {
				standing := c.others[m.To-2]
				s.recv(m.To, Message{Kind: KindPreVoteAck, Session: m.Message.Session, Standing: standing, Granted: standing == Suspect})
			}
			if s.saw(EventDataLost) {
				told++
			}
		}
		if want := map[bool]int{true: 2}[c.tells]; told != want {
			t.Errorf("%v: told %d times in %v, want %d", c.others, told, dataLostEventInterval+time.Minute, want)
		}
	}
}

func TestNode_LeaderReportsThatPeersLostTheirData(t *testing.T) {
	s := newNodeRig(t, formed(4))
	s.lead()
	join := func(id NodeID) {
		s.clear()
		s.do(func(now time.Duration) { s.n.Connected(now, id) })
		s.recv(id, Message{Kind: KindInstallAck, Epoch: 5, Session: s.only(KindInstall).Message.Session, Instance: Instance(id), Standing: Learner, Ends: make([]End, 2)})
	}
	s.ack(2, Voter)
	join(3)
	s.advanceTime(2 * DefaultLease)
	if s.saw(EventDataLost) {
		t.Error("it takes the node that it doesn't hear for one without data")
	}
	s.ack(2, Voter)
	s.advanceTime(DefaultLease / 2)
	if s.saw(EventDataLost) {
		t.Error("it tells while a majority renews its lease")
	}
	join(2)
	s.advanceTime(DefaultHeartbeat)
	if !s.saw(EventDataLost) {
		t.Error("it doesn't tell")
	}
}

func TestNode_CatchesUpOneLogAndBeginsAgainWithAnotherLeader(t *testing.T) {
	s := newNodeRig(t, formed(4))
	s.do(func(now time.Duration) { s.n.Behind(now, 1) })
	if has[StartCatchup](s) {
		t.Error("catch-up without a leader")
	}
	s.follow(5)
	if has[StartCatchup](s) {
		t.Error("catch-up with a leader that has not been asked whether the log fits")
	}
	s.do(func(now time.Duration) { s.n.Behind(now, 1) })
	if c := outputs[StartCatchup](s); len(c) != 1 || c[0] != (StartCatchup{Leader: 2, Epoch: 5, Log: 1}) {
		t.Fatalf("%+v", c)
	}
	s.clear()
	s.do(func(now time.Duration) { s.n.Behind(now, 1) })
	s.do(func(now time.Duration) { s.n.Behind(now, 7) })
	s.do(func(now time.Duration) { s.n.CaughtUp(now, 0) })
	if len(s.out) > 0 {
		t.Errorf("%+v", s.out)
	}
	if s.n.Standing() != Voter {
		t.Error("it gives up its vote")
	}
	// Nothing was given up: the log may fit the next leader's.
	s.now += DefaultLease
	s.recv(3, Message{Kind: KindHeartbeat, Epoch: 6})
	if has[StartCatchup](s) || s.n.Catching(1) {
		t.Error("a catch-up that has taken nothing goes on with the next leader")
	}
	s.do(func(now time.Duration) { s.n.Behind(now, 1) })
	s.n.CallOff(1)
	if s.n.Catching(1) {
		t.Error("it was called off")
	}
	s.do(func(now time.Duration) { s.n.Behind(now, 1) })
	s.n.GivesUp(1)
	s.n.CallOff(1)
	if !s.n.Catching(1) || !s.n.hasIncompleteLog() {
		t.Error("what has given up rounds was called off, or counts as complete")
	}
	s.clear()
	s.now += DefaultLease
	s.recv(2, Message{Kind: KindHeartbeat, Epoch: 7})
	if c := outputs[StartCatchup](s); len(c) != 1 || c[0] != (StartCatchup{Leader: 2, Epoch: 7, Log: 1}) {
		t.Errorf("%+v", c)
	}
	was := s.n.Instance()
	s.clear()
	s.do(func(now time.Duration) { s.n.CaughtUp(now, 1) })
	f := outputs[FollowLeader](s)
	if !has[FenceLogs](s) || len(f) != 1 || f[0].Instance == was || f[0].Leader != 2 {
		t.Errorf("the log is not brought into the live stream: %+v", s.out)
	}
}

func TestNode_DoesNotStandWhileALogIsIncomplete(t *testing.T) {
	const beforeLastResort = incompleteLogWaitGraceMultiple*DefaultLease - DefaultHeartbeat
	s := newNodeRig(t, formed(4), End{Last: Point{3, 10}, Floor: Point{4, 90}}, End{})
	s.advanceTime(beforeLastResort)
	if len(s.sent(KindPreVote)) > 0 {
		t.Error("it stands for election with a log that lacks what it knows to be committed")
	}
	s.recv(2, Message{Kind: KindPrepare, Epoch: 5})
	if m := s.only(KindPromise).Message; m.Ends[0].Floor != (Point{4, 90}) {
		t.Errorf("its promise does not tell: %+v", m)
	}
	s.ends[0] = End{Last: Point{4, 90}, Floor: Point{4, 90}}
	s.advanceTime(beforeLastResort)
	if len(s.sent(KindPreVote)) == 0 {
		t.Error("it does not notice that the log is complete")
	}
}

func TestNode_NoLastResortForASuspectOrASingleLog(t *testing.T) {
	suspect, single := formed(4), formed(4)
	suspect.Suspect, single.Logs = true, 1
	for _, state := range []Persistent{suspect, single} {
		s := newNodeRig(t, state, End{Last: Point{3, 10}, Floor: Point{4, 90}})
		s.ends = s.ends[:state.Logs]
		s.do(func(now time.Duration) { s.n.Fenced(now, 4, s.ends) })
		s.advanceTime(3 * incompleteLogWaitGraceMultiple * DefaultLease)
		if !s.n.promiseInForce() || len(s.sent(KindPreVote)) > 0 {
			t.Errorf("%+v: it stands for election with an incomplete log, or its logs are not fenced", state)
		}
	}
}

// A node that has committed rounds which its leader lacks needs an operator. Neither its flushes nor its vote count.
func TestNode_ADivergedNodeCountsForNothing(t *testing.T) {
	s := newNodeRig(t, formed(4))
	s.follow(5)
	s.do(func(now time.Duration) { s.n.Progress(now, 1, &Progress{Epoch: 5, Diverged: true}) })
	if s.n.Standing() != Suspect || !s.n.State().Suspect {
		t.Errorf("%v, %+v", s.n.Standing(), s.n.State())
	}
	s.now += 2 * DefaultLease
	s.clear()
	s.recv(3, Message{Kind: KindPreVote, Epoch: 6, Session: 1})
	s.recv(3, Message{Kind: KindPrepare, Epoch: 6})
	if s.only(KindPreVoteAck).Message.Granted || len(s.sent(KindPromise)) > 0 {
		t.Error("it helps another node to leadership")
	}
	s.advanceTime(5 * time.Second)
	if len(s.sent(KindPreVote)) > 0 {
		t.Error("it stands for election")
	}
	s.do(func(now time.Duration) { s.n.Behind(now, 1) })
	if s.n.Catching(1) {
		t.Error("it would go on from what is wrong")
	}
}
