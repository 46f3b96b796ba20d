package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

const (
	session   = 10 * time.Second
	rebalance = time.Minute
)

// script drives a group and remembers the replies.
type script struct {
	*testing.T
	*Group
	now     time.Duration
	last    Ticket
	replies map[Ticket]Reply
}

func newScript(t *testing.T) *script {
	return &script{T: t, Group: New(&MemoryBudget{Limit: 2 * MaxGroupBytes}), replies: map[Ticket]Reply{}}
}

func (s *script) join(id Identity, edits ...func(*JoinRequest)) Ticket {
	s.last++
	j := JoinRequest{
		Ticket: s.last, Identity: id, NewMemberID: fmt.Sprint("m", s.last), ProtocolType: "consumer", Protocols: []Protocol{{Name: "range"}},
		Topics: []string{"orders"}, SessionTimeout: session, RebalanceTimeout: rebalance,
	}
	for _, edit := range edits {
		edit(&j)
	}
	s.Join(s.now, j)
	return s.last
}

func offering(names ...string) func(*JoinRequest) {
	return func(j *JoinRequest) {
		j.Protocols = nil
		for _, name := range names {
			j.Protocols = append(j.Protocols, Protocol{Name: name})
		}
	}
}

// sync assigns each member its own id.
func (s *script) sync(id Identity) Ticket {
	s.last++
	assignments := map[string][]byte{}
	for _, m := range s.Members() {
		assignments[m.MemberID] = []byte(m.MemberID)
	}
	s.Sync(s.now, SyncRequest{Ticket: s.last, Identity: id, Generation: s.Generation(), Assignments: assignments})
	return s.last
}

// pass lets time pass while the given members send heartbeats.
func (s *script) pass(d time.Duration, alive ...Identity) {
	for end := s.now + d; s.now < end; {
		s.now += InitialRebalanceDelay
		if s.Group.NextTickAt() <= s.now {
			s.Tick(s.now)
		}
		for _, id := range alive {
			s.Heartbeat(s.now, id, s.Generation())
		}
	}
}

func (s *script) answered(t Ticket) bool {
	for _, r := range s.TakeReplies() {
		s.replies[r.Ticket] = r
	}
	_, ok := s.replies[t]
	return ok
}

func (s *script) reply(t Ticket, want Code) Reply {
	s.Helper()
	if !s.answered(t) || s.replies[t].Code != want {
		s.Fatalf("reply to request %d = %+v (sent: %v), want code %d", t, s.replies[t], s.answered(t), want)
	}
	return s.replies[t]
}

func (s *script) expect(got, want any) {
	s.Helper()
	if got != want {
		s.Fatalf("got %v, want %v", got, want)
	}
}

// stable forms a group of members with these instance ids. The first one leads.
func (s *script) stable(instances ...string) (ids []Identity) {
	s.Helper()
	var tickets []Ticket
	for _, instance := range instances {
		tickets = append(tickets, s.join(Identity{InstanceID: instance}))
	}
	s.pass(InitialRebalanceDelay)
	for i, t := range tickets {
		ids = append(ids, Identity{s.reply(t, OK).MemberID, instances[i]})
		s.expect(string(s.reply(s.sync(ids[i]), OK).Assignment), ids[i].MemberID)
	}
	return ids
}

func TestGroup_MembersThatStartTogetherShareOneRebalance(t *testing.T) {
	s := newScript(t)
	id := s.reply(s.join(Identity{}, func(j *JoinRequest) { j.RequireMemberID = true }), MemberIDRequired).MemberID
	a, b := s.join(Identity{MemberID: id}), s.join(Identity{})
	s.expect(s.answered(a), false)
	s.pass(InitialRebalanceDelay)
	leader, follower := s.reply(a, OK), s.reply(b, OK)
	s.expect(leader.Generation, int32(1))
	s.expect(follower.LeaderMemberID, id)
	s.expect(len(leader.Members), 2)
	s.expect(len(follower.Members), 0)

	early := s.sync(Identity{MemberID: follower.MemberID})
	s.expect(s.answered(early), false)
	s.sync(Identity{MemberID: id})
	s.expect(string(s.reply(early, OK).Assignment), follower.MemberID)
}

func TestGroup_GenerationsFenceCommits(t *testing.T) {
	s := newScript(t)
	s.expect(s.CheckOffsetCommit(s.now, Identity{}, -1), OK)
	s.expect(s.CheckOffsetCommit(s.now, Identity{MemberID: "from-the-last-leader"}, 4), UnknownMember)
	a := s.stable("")[0]
	s.expect(s.CheckOffsetCommit(s.now, Identity{}, -1), UnknownMember)
	s.join(Identity{})
	s.expect(s.Heartbeat(s.now, a, 1), RebalanceInProgress)
	s.expect(s.CheckOffsetCommit(s.now, a, 1), OK)
	s.join(a)
	s.expect(s.CheckOffsetCommit(s.now, a, 1), IllegalGeneration)
	s.expect(s.CheckOffsetCommit(s.now, a, 2), RebalanceInProgress)
	s.sync(a)
	s.expect(s.CheckOffsetCommit(s.now, a, 2), OK)
}

func TestGroup_FollowerStartsARebalanceOnlyWithNewMetadata(t *testing.T) {
	s := newScript(t)
	ids := s.stable("", "")
	s.expect(s.reply(s.join(ids[1]), OK).Generation, int32(1))
	s.expect(s.State(), Stable)
	// A cooperative member does this after it has given up partitions.
	s.join(ids[1], func(j *JoinRequest) { j.Protocols[0].Metadata = []byte("owns less") })
	s.expect(string(s.reply(s.join(ids[0]), OK).Members[1].Metadata), "owns less")
}

func TestGroup_TimeoutsRemoveMembers(t *testing.T) {
	t.Run("session", func(t *testing.T) {
		s := newScript(t)
		ids := s.stable("", "")
		s.pass(session-InitialRebalanceDelay, ids[1])
		s.expect(s.State(), Stable)
		s.pass(InitialRebalanceDelay, ids[1])
		s.expect(s.Heartbeat(s.now, ids[0], 1), UnknownMember)
		s.expect(s.reply(s.join(ids[1]), OK).LeaderMemberID, ids[1].MemberID)
	})
	t.Run("join", func(t *testing.T) {
		s := newScript(t)
		ids := s.stable("", "", "absent")
		waiting := s.join(ids[0])
		s.pass(rebalance-InitialRebalanceDelay, ids[1:]...)
		s.expect(s.answered(waiting), false)
		s.pass(InitialRebalanceDelay, ids[1:]...)
		members := s.reply(waiting, OK).Members
		s.expect(len(members), 2)
		s.expect(members[1].Identity, ids[2])
	})
	t.Run("sync", func(t *testing.T) {
		s := newScript(t)
		ids := s.stable("", "")
		s.join(ids[0])
		s.join(ids[1])
		waiting := s.sync(ids[1])
		s.pass(rebalance, ids[0])
		s.reply(waiting, RebalanceInProgress)
		s.expect(s.Heartbeat(s.now, ids[0], 2), UnknownMember)
	})
}

func TestGroup_StaticMemberRestartsWithoutARebalance(t *testing.T) {
	s := newScript(t)
	ids := s.stable("a", "b")
	r := s.reply(s.join(Identity{InstanceID: "b"}), OK)
	s.expect(string(s.reply(s.sync(Identity{r.MemberID, "b"}), OK).Assignment), ids[1].MemberID)
	s.expect(s.Heartbeat(s.now, ids[1], 1), FencedInstance)
	s.expect(s.CheckOffsetCommit(s.now, ids[1], 1), FencedInstance)

	r = s.reply(s.join(Identity{InstanceID: "a"}), OK)
	s.expect(r.LeaderMemberID, ids[0].MemberID)
	r = s.reply(s.join(Identity{InstanceID: "a"}, func(j *JoinRequest) { j.CanSkipAssignment = true }), OK)
	s.expect(r.SkipAssignment && r.LeaderMemberID == r.MemberID && len(r.Members) == 2, true)
	s.expect(s.Generation(), int32(1))
	s.expect(s.State(), Stable)

	s.join(Identity{InstanceID: "b"}, func(j *JoinRequest) { j.Topics = []string{"refunds"} })
	s.expect(s.State(), PreparingRebalance)
	s.expect(s.Leave(s.now, Identity{InstanceID: "b"}), OK)
}

func TestGroup_SubscriptionsChangeWithTheGeneration(t *testing.T) {
	s := newScript(t)
	ids := s.stable("", "")
	s.join(ids[1], func(j *JoinRequest) { j.Topics, j.Protocols[0].Metadata = []string{"refunds"}, []byte("refunds") })
	s.expect(s.IsSubscribedTo("refunds"), false)
	s.join(ids[0])
	s.expect(s.IsSubscribedTo("refunds"), true)
	s.Leave(s.now, ids[1])
	s.expect(s.IsSubscribedTo("refunds"), true)
	s.join(ids[0])
	s.expect(s.IsSubscribedTo("refunds"), false)
}

func TestGroup_SoleMemberChangesItsProtocolInTwoSteps(t *testing.T) {
	s := newScript(t)
	id := s.stable("")[0]
	s.reply(s.join(id, offering("sticky")), InconsistentProtocol)
	s.reply(s.join(id, offering("range", "sticky")), OK)
	s.expect(s.reply(s.join(id, offering("sticky")), OK).Protocol, "sticky")
}

func TestGroup_ChoosesTheCommonProtocolThatMostPrefer(t *testing.T) {
	s := newScript(t)
	first := s.join(Identity{}, offering("own", "range", "sticky"))
	s.join(Identity{}, offering("sticky", "range"))
	s.join(Identity{}, offering("other", "sticky", "range"))
	s.reply(s.join(Identity{}, offering("own")), InconsistentProtocol)
	s.pass(InitialRebalanceDelay)
	s.expect(s.reply(first, OK).Protocol, "sticky")
}

func TestGroup_RefusesJoinsWithoutDisturbingTheMembers(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*JoinRequest)
		want Code
	}{
		"short session":      {func(j *JoinRequest) { j.SessionTimeout = MinSessionTimeout - 1 }, InvalidSessionTimeout},
		"long session":       {func(j *JoinRequest) { j.SessionTimeout = MaxSessionTimeout + 1 }, InvalidSessionTimeout},
		"unknown id":         {func(j *JoinRequest) { j.MemberID = "stranger" }, UnknownMember},
		"other type":         {func(j *JoinRequest) { j.ProtocolType = "connect" }, InconsistentProtocol},
		"no protocols":       {offering(), InconsistentProtocol},
		"too many protocols": {offering(slices.Repeat([]string{"range"}, MaxProtocols+1)...), InconsistentProtocol},
		"too much metadata":  {func(j *JoinRequest) { j.Protocols[0].Metadata = make([]byte, MaxGroupBytes) }, GroupFull},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			s.stable("")
			s.reply(s.join(Identity{}, c.edit), c.want)
			s.expect(s.State(), Stable)
		})
	}
}

func TestGroup_MemberLimitCountsIssuedIDs(t *testing.T) {
	s := newScript(t)
	s.stable(append(make([]string, MaxMembers-2), "static")...)
	id := s.reply(s.join(Identity{}, func(j *JoinRequest) { j.RequireMemberID = true }), MemberIDRequired).MemberID
	s.reply(s.join(Identity{}), GroupFull)
	s.reply(s.join(Identity{InstanceID: "static"}), OK)
	s.join(Identity{MemberID: id})
	s.expect(len(s.Members()), MaxMembers)
}

func TestGroup_AssignmentsMustFitTheBudget(t *testing.T) {
	s := newScript(t)
	id := s.stable("")[0]
	s.join(id)
	s.budget.Limit = s.budget.Used - 1
	s.reply(s.sync(id), UnknownServerError)
	s.expect(s.State(), PreparingRebalance)
}
