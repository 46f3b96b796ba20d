package replica

import (
	"slices"
	"testing"
	"time"
)

// join delivers a follower's response to INSTALL, with its ends and free space.
func (s *nodeRig) join(from NodeID, space Space) {
	s.t.Helper()
	s.recv(from, Message{
		Kind: KindInstallAck, Epoch: s.n.persistentState.Promised, Session: s.n.peer(from).installSessionID, Instance: Instance(from), Space: space, Ends: slices.Clone(s.ends),
	})
}

// ackHeartbeats delivers a heartbeat response from each follower in spaces.
func (s *nodeRig) ackHeartbeats(spaces map[NodeID]Space) {
	for id := NodeID(2); id <= 3; id++ {
		if space, there := spaces[id]; there {
			s.recv(id, Message{Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: Instance(id), Space: space})
		}
	}
}

// runHeartbeats advances time by d while the followers in spaces respond to heartbeats.
func (s *nodeRig) runHeartbeats(d time.Duration, spaces map[NodeID]Space) {
	for end := s.now + d; s.now < end && s.n.role == leader; {
		s.advanceTime(DefaultHeartbeat)
		s.ackHeartbeats(spaces)
	}
}

var (
	full  = Space{Full: true}
	roomy = Space{Room: 10 << 30}
)

func TestSpace_AMajorityMustHaveRoomForWhatIsPublished(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, roomy)
	s.join(3, roomy)
	room := func() bool {
		t.Helper()
		list := outputs[SetRoom](s)
		if len(list) == 0 {
			t.Fatal("nothing was said about the room")
		}
		s.clear()
		return list[len(list)-1].Room
	}
	s.ackHeartbeats(map[NodeID]Space{2: full, 3: roomy})
	if !room() {
		t.Error("one full disk of three has publishes refused")
	}
	s.ackHeartbeats(map[NodeID]Space{2: full, 3: full})
	if room() {
		t.Error("publishes are taken that only the leader has room for")
	}
	s.ackHeartbeats(map[NodeID]Space{2: full, 3: {}}) // as a node of the older version
	if !room() {
		t.Error("a node that doesn't tell counts as having no room")
	}
	s.do(func(now time.Duration) { s.n.Disconnected(now, 3) })
	if room() {
		t.Error("publishes are taken for a disk that is full, since the third node is away")
	}
	s.join(3, roomy)
	if !room() {
		t.Error("publishes don't go on when the third node is back")
	}
	s.do(func(now time.Duration) { s.n.Disconnected(now, 3) })
	s.clear()
	s.ackHeartbeats(map[NodeID]Space{2: roomy})
	if !room() {
		t.Error("publishes don't go on when the second node has room again")
	}
}

func TestSpace_AFollowerThatIsBehindCountsForNoMajorityWithRoom(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, full)
	s.join(3, roomy)
	lags := []PeerProgress{{Node: 2, Instance: 2, Voter: true, Flushed: 9}, {Node: 3, Instance: 3, Voter: true, Flushed: 1}}
	s.progress(9, 9, lags...)
	spaces := map[NodeID]Space{2: full, 3: roomy}
	s.runHeartbeats(DefaultQuorumTimeout/2, spaces)
	if list := outputs[SetRoom](s); !list[len(list)-1].Room {
		t.Error("publishes are refused although the follower may flush them any moment")
	}
	s.runHeartbeats(DefaultQuorumTimeout, spaces)
	if list := outputs[SetRoom](s); list[len(list)-1].Room {
		t.Error("publishes go on to a disk that is full, since the other follower lags")
	}
}

func TestSpace_AFullLeaderHandsOverToTheNodeWithTheMostRoom(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, Space{Room: DefaultMinRoom})
	s.join(3, Space{Room: DefaultMinRoom + 1})
	spaces := map[NodeID]Space{2: {Room: DefaultMinRoom}, 3: {Room: DefaultMinRoom + 1}}
	s.do(func(now time.Duration) { s.n.SetSpace(now, full) })
	s.runHeartbeats(fullDiskHandoverDelay/2, spaces)
	if s.n.role != leader {
		t.Fatal("it hands over at once")
	}
	s.runHeartbeats(fullDiskHandoverDelay, spaces)
	if s.n.role != follower || !has[StopServing](s) {
		t.Fatalf("it is still %s", s.n.Role())
	}
	if to := s.resignation().To; to != 3 {
		t.Errorf("it hands over to node %d", to)
	}
	// It helps that node at once, and stands against nobody meanwhile.
	s.clear()
	s.recv(3, Message{Kind: KindPreVote, Epoch: s.n.persistentState.Promised + 1, Session: 1})
	if !s.only(KindPreVoteAck).Message.Granted {
		t.Error("it doesn't help the node that it hands over to")
	}
	s.advanceTime(DefaultLease)
	if s.n.role != follower {
		t.Error("it stands for election against the node that it hands over to")
	}
	s.advanceTime((incompleteLogWaitGraceMultiple - 1) * DefaultLease)
	if s.n.role != follower {
		t.Error("it stands for election before followers with an incomplete log can")
	}
	s.wantYieldingVote(3)
	s.advanceTime(3 * DefaultLease)
	if s.n.role == follower {
		t.Error("it never stands again although nobody leads")
	}
}

func TestSpace_AFullLeaderStaysWhereTheOthersHaveNoRoom(t *testing.T) {
	for name, spaces := range map[string]map[NodeID]Space{
		"one is full":          {2: full, 3: roomy},
		"one is nearly full":   {2: {Room: DefaultMinRoom - 1}, 3: roomy},
		"one doesn't tell":     {2: {}, 3: roomy},
		"one is away":          {3: roomy},
		"all are full":         {2: full, 3: full},
		"all are of version 1": {2: {}, 3: {}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newNodeRig(t, formed(1))
			s.lead()
			for id, space := range spaces {
				s.join(id, space)
			}
			s.do(func(now time.Duration) { s.n.SetSpace(now, full) })
			s.runHeartbeats(2*minHandoverInterval, spaces)
			if s.n.role != leader || !s.n.Serving(s.now) {
				t.Errorf("it is %s", s.n.Role())
			}
		})
	}
}

// What is on its way to a follower has to fit its disk, too.
func TestSpace_UnflushedRoundsCountAgainstFreeSpace(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	little := Space{Room: 1000}
	s.join(2, little)
	s.join(3, little)
	s.ackHeartbeats(map[NodeID]Space{2: little, 3: little})
	owed := func(bytes uint64) bool {
		s.progress(9, 8, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 8, LagBytes: bytes / 2}, PeerProgress{Node: 3, Instance: 3, Voter: true, Flushed: 8, LagBytes: bytes / 2})
		return s.n.leadership.quorumHasSpace
	}
	if !owed(1000) {
		t.Error("publishes are refused that there is room for")
	}
	if owed(1002) {
		t.Error("publishes are taken although the disks have no room for those before them")
	}
	if !owed(0) {
		t.Error("publishes don't go on")
	}
}

// Whatever comes of handing over, it is not done again soon.
func TestSpace_AFullLeaderHandsOverOnceInAWhile(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.do(func(now time.Duration) { s.n.SetSpace(now, full) })
	spaces := map[NodeID]Space{2: roomy, 3: roomy}
	lead := func() {
		s.lead()
		s.join(2, roomy)
		s.join(3, roomy)
	}
	lead()
	s.runHeartbeats(2*fullDiskHandoverDelay, spaces)
	if s.n.role != follower {
		t.Fatal("it doesn't hand over")
	}
	s.clear()
	lead()
	s.runHeartbeats(minHandoverInterval/2, spaces)
	if s.n.role != leader {
		t.Error("it hands over again, half a minute later")
	}
	s.runHeartbeats(minHandoverInterval, spaces)
	if s.n.role != follower {
		t.Error("it never hands over again")
	}
}

func TestSpace_LeaderReportsFullFollowers(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, full)
	s.join(3, roomy)
	if e := outputs[Event](s); len(e) != 1 || e[0].What != EventDiskFull || e[0].Peer != 2 || e[0].Code != 0 {
		t.Errorf("it tells %+v", e)
	}
	s.ackHeartbeats(map[NodeID]Space{2: full, 3: roomy}) // with which it serves
	s.clear()
	s.ackHeartbeats(map[NodeID]Space{2: full, 3: roomy})
	if has[Event](s) || has[SetRoom](s) {
		t.Errorf("it tells again: %+v", s.out)
	}
	s.ackHeartbeats(map[NodeID]Space{2: roomy, 3: roomy})
	if !s.saw(EventDiskRoom) || len(outputs[SetRoom](s)[0].Full) > 0 {
		t.Errorf("it doesn't tell that there is room: %+v", s.out)
	}
}

// A leader with damaged files can't complete a node that has lost its data.
func TestRelieve_HandsOverWhereANodeWithoutDataIsThere(t *testing.T) {
	for _, tt := range []struct {
		name  string
		third *Standing // nil: away
		lags  bool
		gone  time.Duration
		over  bool
		soon  bool
	}{
		{"the third has lost its data", new(Learner), false, 0, true, true},
		{"the third is damaged, too", new(Suspect), false, 0, true, true},
		{"the third catches up", new(Voter), true, 0, true, true},
		{"the third restarts", nil, false, peerAbsenceTimeout, false, true},
		{"the third stays away", nil, false, peerAbsenceTimeout + 1, true, true},
		{"the third stays away, and another damaged leader has stepped down for this one", nil, false, 2 * peerAbsenceTimeout, false, false},
		{"all count", new(Voter), false, 0, false, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newNodeRig(t, formed(1))
			s.lead()
			s.join(2, roomy)
			s.ackHeartbeats(map[NodeID]Space{2: roomy})
			s.progress(1, 1, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 1})
			if tt.third != nil {
				s.recv(3, Message{
					Kind: KindInstallAck, Epoch: s.n.persistentState.Promised, Session: s.n.peer(3).installSessionID, Instance: 3, Space: roomy,
					Standing: *tt.third, Ends: slices.Clone(s.ends),
				})
			}
			if l := &s.n.peer(3).logProgress[0]; tt.lags {
				l.lastRoundUnflushed, l.lagSampledAt = true, s.now-DefaultQuorumTimeout-1
			}
			if tt.gone > 0 {
				s.n.peer(3).lastHeardAt, s.n.peer(3).sessionEndedAt, s.n.leadership.electedAt = s.now-tt.gone, s.now-tt.gone, s.now-tt.gone
			}
			if !tt.soon {
				s.n.replacedDamagedLeader, s.n.replacedDamagedLeaderAt = true, s.now-1
			}
			s.clear()
			soon := false
			s.do(func(now time.Duration) { soon = s.n.Relieve(now) })
			if soon != tt.soon {
				t.Errorf("another leader is worth waiting for: %t", soon)
			}
			if (s.n.role == follower) != tt.over {
				t.Fatalf("it is %s", s.n.Role())
			}
			if !tt.over {
				return
			}
			if s.resignation().To != 2 {
				t.Error("it hands over to the node without data")
			}
			s.follow(s.n.persistentState.Promised + 1)
			for _, complete := range []bool{false, true} {
				s.recv(2, Message{Kind: KindHeartbeat, Epoch: s.n.persistentState.Promised, Granted: complete})
				if s.n.Needed() == complete {
					t.Errorf("the third is complete: %t; this one is needed: %t", complete, s.n.Needed())
				}
			}
		})
	}
}

// Two damaged followers must not stop counting at once, and neither while the other one has yet to catch up.
func TestHeartbeats_SpareOneFollowerAtATime(t *testing.T) {
	s := newNodeRig(t, formed(1))
	s.lead()
	s.join(2, roomy)
	s.join(3, roomy)
	spared := func(behind Index) map[NodeID][]time.Duration {
		at := map[NodeID][]time.Duration{}
		for end := s.now + 6*DefaultLease; s.now < end; {
			s.clear()
			s.progress(9, 9, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 9}, PeerProgress{Node: 3, Instance: 3, Voter: true, Flushed: behind})
			s.advanceTime(DefaultHeartbeat)
			for _, m := range s.sent(KindHeartbeat) {
				if m.Message.Granted {
					at[m.To] = append(at[m.To], s.now)
				}
			}
			s.ackHeartbeats(map[NodeID]Space{2: roomy, 3: roomy})
		}
		return at
	}
	if at := spared(2); len(at[2]) > 0 || len(at[3]) == 0 {
		t.Errorf("node 3 catches up; spared: %v", at)
	}
	at := spared(9)
	if len(at[2]) == 0 || len(at[3]) == 0 {
		t.Errorf("all is complete; spared: %v", at)
	}
	for _, x := range at[2] {
		for _, y := range at[3] {
			if (x - y).Abs() < DefaultLease/4 {
				t.Fatalf("one follower is spared at %v, the other one at %v", x, y)
			}
		}
	}
}

func TestOutpaced_HandsOverNowAndThenToANodeWithRoom(t *testing.T) {
	for _, c := range []struct {
		name     string
		space    Space // of the fastest node
		handed   bool  // leadership to this node, just before
		handsOff bool
	}{
		{"with room", roomy, false, true},
		{"full", full, false, false},
		{"nearly full", Space{Room: DefaultMinRoom - 1}, false, false},
		{"just handed over to", roomy, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newNodeRig(t, formed(1))
			if c.handed {
				s.follow(s.n.persistentState.Promised + 1)
				s.recv(2, Message{Kind: KindResign, Epoch: s.n.persistentState.Promised})
			}
			s.lead()
			s.join(2, c.space)
			s.join(3, roomy)
			s.progress(9, 9, PeerProgress{Node: 2, Instance: 2, Voter: true, Flushed: 9}, PeerProgress{Node: 3, Instance: 3, Voter: true, Flushed: 9})
			// It serves once the others have responded.
			s.runHeartbeats(DefaultHeartbeat, map[NodeID]Space{2: c.space, 3: roomy})
			outpaced := func() bool {
				s.do(func(now time.Duration) { s.n.Outpaced(now, 2) })
				return s.n.role != leader
			}
			if outpaced() != c.handsOff {
				t.Fatalf("it is %s", s.n.Role())
			}
			if c.handed {
				s.runHeartbeats(minHandoverInterval, map[NodeID]Space{2: roomy, 3: roomy})
				if !outpaced() {
					t.Errorf("it is %s a minute later", s.n.Role())
				}
			}
		})
	}
}

func TestSpace_OnlyAnUnresolvedFullDiskDelaysTheNextHandOver(t *testing.T) {
	spaces := map[NodeID]Space{2: roomy, 3: roomy}
	setSpace := func(s *nodeRig, space Space) { s.do(func(now time.Duration) { s.n.SetSpace(now, space) }) }
	fillAndFree := func(free uint64) func(*nodeRig) {
		return func(s *nodeRig) {
			s.do(func(now time.Duration) { s.n.Nominate(now, 0) })
			setSpace(s, full)
			s.runHeartbeats(2*fullDiskHandoverDelay, spaces)
			setSpace(s, Space{Room: free})
		}
	}
	for name, c := range map[string]struct {
		stepDown func(*nodeRig)
		want     bool
	}{
		"planned transfer":        {func(s *nodeRig) { s.ack(2, Voter); _ = s.transfer() }, true},
		"slow disk":               {func(s *nodeRig) { s.do(func(now time.Duration) { s.n.Outpaced(now, 2) }) }, true},
		"full disk, then freed":   {fillAndFree(DefaultMinRoom), true},
		"full disk, barely freed": {fillAndFree(DefaultMinRoom - 1), false},
	} {
		t.Run(name, func(t *testing.T) {
			s := nominating(t)
			c.stepDown(s)
			if s.n.role != follower {
				t.Fatal("the leader did not step down the first time")
			}
			s.clear()
			s.advanceTime(2 * DefaultLease)
			s.lead()
			s.join(2, roomy)
			s.join(3, roomy)
			setSpace(s, full)
			s.runHeartbeats(2*fullDiskHandoverDelay, spaces)
			if got := s.n.role == follower; got != c.want {
				t.Errorf("handed over within %v: %v, want %v", 2*fullDiskHandoverDelay, got, c.want)
			}
		})
	}
}

func TestSpace_EachLogNeedsAMajorityWithRoomOnItsOwnDevice(t *testing.T) {
	fullFor := func(log int) []DeviceSpace { return []DeviceSpace{{full, []int{log}}, {roomy, []int{1 - log}}} }
	for name, c := range map[string]struct {
		devices [2][]DeviceSpace // of the two followers, which both have a full one
		want    [2]bool
	}{
		"the same device":      {[2][]DeviceSpace{fullFor(1), fullFor(1)}, [2]bool{true, false}},
		"different devices":    {[2][]DeviceSpace{fullFor(0), fullFor(1)}, [2]bool{true, true}},
		"one earlier release":  {[2][]DeviceSpace{nil, fullFor(1)}, [2]bool{true, false}},
		"two earlier releases": {},
		"unknown logs":         {devices: [2][]DeviceSpace{{{roomy, []int{7}}}, {{full, []int{0, 9}}}}},
	} {
		s := newNodeRig(t, formed(1))
		s.lead()
		for i, devices := range c.devices {
			id := NodeID(i + 2)
			s.join(id, roomy)
			s.recv(id, Message{
				Kind: KindHeartbeatAck, Epoch: s.n.persistentState.Promised, Sent: s.now, Instance: Instance(id),
				Space: full, Devices: devices,
			})
		}
		list := outputs[SetRoom](s)
		if o := list[len(list)-1]; [2]bool{o.OfLog(0).Room, o.OfLog(1).Room} != c.want {
			t.Errorf("%s: got %+v, want room %v", name, o, c.want)
		}
	}
}
