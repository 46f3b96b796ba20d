package replica

import (
	"testing"
	"time"
)

// outageCase is a leader that both followers have joined, and what they then say in their responses to heartbeats.
type outageCase struct {
	begin     func(*nodeRig)
	responses func(two, three *Message) // a response without a Kind is not sent
	want      EventKind                 // 0 if the leader must stay
}

// stallCommits leaves round 10 uncommitted, after both followers have restarted and so never caught up.
func stallCommits(s *nodeRig) {
	s.progress(10, 9, PeerProgress{Node: 2, Instance: 12, Voter: true}, PeerProgress{Node: 3, Instance: 13, Voter: true})
}

func fillDisk(s *nodeRig) {
	s.progress(10, 10, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 10})
	s.do(func(now time.Duration) { s.n.SetSpace(now, Space{Full: true}) })
}

func stallLoop(s *nodeRig) {
	s.do(func(now time.Duration) { s.n.SetUnfitness(now, StalledLoop) })
}

func cutOffThree(two, three *Message) { two.Granted, three.Kind = true, 0 }

func TestOutage_TheLeaderResignsIfAndOnlyIfTheOthersCouldServe(t *testing.T) {
	const late = 2 * DefaultLease
	for name, c := range map[string]outageCase{
		"neither follower has caught up": {stallCommits, func(_, _ *Message) {}, EventCommitStalled},
		"one follower is only cut off":   {stallCommits, cutOffThree, EventCommitStalled},
		"one follower is down":           {stallCommits, func(_, three *Message) { three.Kind = 0 }, 0},
		"one follower's disk hangs":      {stallCommits, func(_, three *Message) { three.Reason = NoVote }, 0},
		"one follower is full":           {stallCommits, func(_, three *Message) { three.Space.Full = true }, 0},
		"the leader is full too": {
			func(s *nodeRig) { fillDisk(s); s.progress(11, 10) },
			func(_, three *Message) { three.Space.Room = 1 }, EventCommitStalled,
		},
		"renewals are late": {
			func(*nodeRig) {}, func(two, three *Message) { two.Sent, three.Sent = two.Sent-late, three.Sent-late },
			EventLeaseNotRenewed,
		},
		"one renewal is late":             {func(*nodeRig) {}, func(two, _ *Message) { two.Sent -= late }, 0},
		"full, and a follower is cut off": {fillDisk, cutOffThree, EventHandsOver},
		"full, and a follower nearly is": {
			fillDisk, func(two, three *Message) { cutOffThree(two, three); two.Space.Room = 1 }, 0,
		},
		"stalled, and a follower is cut off": {
			func(s *nodeRig) { s.do(func(now time.Duration) { s.n.Disconnected(now, 3) }); stallLoop(s) },
			cutOffThree, EventUnfit,
		},
		"stalled like both followers": {
			func(s *nodeRig) {
				s.n.peers[0].unfitReasons, s.n.peers[1].unfitReasons = StalledLoop, StalledLoop
				stallLoop(s)
			},
			func(two, three *Message) { two.Unfit, three.Unfit = StalledLoop, StalledLoop }, 0,
		},
	} {
		t.Run(name, c.run)
	}
}

func (c outageCase) run(t *testing.T) {
	s := leadingTwoVoters(t)
	c.begin(s)
	began := s.now
	for ; s.now < began+time.Minute && s.n.role == leader; s.advanceTime(DefaultHeartbeat) {
		two := Message{Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: 2}
		two.Space.Room = DefaultMinRoom
		three := two
		three.Instance = 3
		c.responses(&two, &three)
		s.recv(2, two)
		s.recv(3, three)
	}
	took := s.now - began
	switch {
	case c.want == 0 && s.n.role != leader:
		t.Errorf("it resigned after %v", took)
	case c.want != 0 && (!s.saw(c.want) || took < maxOutage || took > maxOutage+2*DefaultLease):
		t.Errorf("after %v it is %s, and has reported %+v", took, s.n.Role(), outputs[Event](s))
	case c.want != 0:
		s.advanceTime(abstainGraceMultiple * DefaultLease)
		s.wantYieldingVote(2)
	}
}

func TestOutage_AFollowerReportsWhetherItReachesAThirdVoter(t *testing.T) {
	for name, c := range map[string]struct {
		response Message
		want     bool
	}{
		"it would vote":         {Message{Kind: KindPreVoteAck, Granted: true}, true},
		"its lease still runs":  {Message{Kind: KindPreVoteAck, Reason: LeaseRuns}, true},
		"its disk hangs":        {Message{Kind: KindPreVoteAck, Reason: NoVote}, false},
		"it is a suspect":       {Message{Kind: KindPreVoteAck, Granted: true, Standing: Suspect}, false},
		"it does not reach one": {Message{}, false},
	} {
		s := newNodeRig(t, formed(4))
		s.follow(4)
		ask := func() bool {
			s.clear()
			s.recv(2, Message{Kind: KindHeartbeat, Epoch: 4, Reason: NoVote})
			return s.only(KindHeartbeatAck).Message.Granted
		}
		ask()
		c.response.Session = s.only(KindPreVote).Message.Session
		s.recv(3, c.response)
		fresh := ask()
		s.now += DefaultLease
		if fresh != c.want || ask() || s.n.role != follower {
			t.Errorf("%s: it reports %t at first, and is %s", name, fresh, s.n.Role())
		}
	}
}

// reportLog reports where one log of a leader is.
func (s *nodeRig) reportLog(log int, last, commit Index) {
	s.do(func(now time.Duration) {
		s.n.Progress(now, log, &Progress{Epoch: s.n.persistentState.Promised, Leading: true, Last: last, Commit: commit})
	})
}

// recoverAt lets a read-only leader serve again, by committing both logs and their probe rounds at last.
func (s *nodeRig) recoverAt(last Index) {
	s.t.Helper()
	s.progress(last, last)
	s.do(func(now time.Duration) { s.n.Probed(now, s.n.persistentState.Promised, []Index{last, last}) })
	if s.n.leadership.readOnly {
		s.t.Fatal("the leader is still read-only")
	}
}

func TestOutage_OnlyCommitsOfAWritableLeaderRestartTheCount(t *testing.T) {
	full := Space{Full: true}
	firstLogFull := []DeviceSpace{{full, []int{0}}, {roomy, []int{1}}}
	for name, c := range map[string]struct {
		eachSecond func(s *nodeRig, second Index)
		devices    []DeviceSpace // of node 3
		resigns    bool
	}{
		"a catch-up commits one round now and then": {
			eachSecond: func(s *nodeRig, second Index) { s.reportLog(0, 100, 9+second/7) }, resigns: true,
		},
		"a catch-up commits every round, but the next one stalls": {
			eachSecond: func(s *nodeRig, second Index) { s.reportLog(0, 10+second/8, 9+(second+1)/8) }, resigns: true,
		},
		"a catch-up commits the probe round, but no write": {
			eachSecond: func(s *nodeRig, second Index) {
				switch {
				case second < 5:
					s.reportLog(0, 10, 9)
				case second == 5:
					s.recoverAt(10)
				default:
					s.reportLog(0, 11, 10)
				}
			},
			resigns: true,
		},
		"the log recovers, and commits writes": {
			eachSecond: func(s *nodeRig, second Index) {
				if second == 9 {
					s.recoverAt(10)
				}
				s.reportLog(0, max(second+2, 10), max(second+1, 9))
			},
		},
		"a slow log keeps the leader writable": {
			eachSecond: func(s *nodeRig, second Index) { s.reportLog(0, 100, 9+second) },
		},
		"one log is slow, and a full follower blocks the other": {
			eachSecond: func(s *nodeRig, second Index) {
				s.reportLog(0, 10, 9)
				s.reportLog(1, 100, 9+second)
			},
			devices: firstLogFull,
		},
	} {
		s := leadingTwoVoters(t)
		began := s.now
		for beat := time.Duration(0); beat < time.Minute && s.n.role == leader; beat += DefaultHeartbeat {
			if beat%time.Second == 0 {
				c.eachSecond(s, Index(beat/time.Second))
			}
			two := Message{Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: 2, Space: roomy}
			three := two
			three.Instance, three.Devices = 3, c.devices
			s.recv(2, two)
			s.recv(3, three)
			s.advanceTime(DefaultHeartbeat)
		}
		took := s.now - began
		if s.saw(EventCommitStalled) != c.resigns || took < maxOutage || (c.resigns && took > maxOutage+2*time.Second) {
			t.Errorf("%s: after %v it is %s", name, took, s.n.Role())
		}
	}
}
