//go:build interop

package differential

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// JoinGroup and SyncGroup wait for other members, so their responses are collected later, when Kafka's description of
// the group says that they are due. No timeout ever expires, and the generators avoid the two choices that Kafka makes
// by hash order: a new leader among several members, and a tie between assignors.

const (
	preparing  = "PreparingRebalance"
	completing = "CompletingRebalance"

	maxMembers = 4
	// staticJoin is the first version of JoinGroup with an instance id.
	staticJoin     = 5
	groupTimeoutMs = 600_000
)

type group struct {
	name, protocolType string
	// assignors are in the order in which all members prefer them.
	assignors []string
	// members begins with the leader. former has those that left or were replaced.
	members, former []*member
	generation      int32
	protocol        *string
	seen            kmsg.DescribeGroupsResponseGroup
}

// member is one process. Its client id names its connection.
type member struct {
	client, id string
	instance   *string
	protocols  []kmsg.JoinGroupRequestProtocol
	// join and sync are its requests that wait.
	join, sync *exchange
}

func (m *member) idle() bool { return m.join == nil && m.sync == nil }

// setUpGroups adds two groups for members, and a last one that only ever has offsets.
func (r *run) setUpGroups() {
	for _, name := range []string{"g", "h", "standalone"} {
		r.groups = append(r.groups, &group{
			name: r.prefix + name, protocolType: pick(r, "consumer", "consumer", "consumer", "consumer", "connect"),
			assignors: pick(r, []string{"range", "sticky", "roundrobin"}, []string{"sticky", "roundrobin", "range"}),
		})
	}
}

func (r *run) memberGroup() *group { return pick(r, r.groups[0], r.groups[0], r.groups[1]) }

func (r *run) describe(s *side, g *group) kmsg.DescribeGroupsResponseGroup {
	resp := r.look(s, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{g.name}})
	return resp.(*kmsg.DescribeGroupsResponse).Groups[0]
}

func memberIDs(d kmsg.DescribeGroupsResponseGroup) (ids []string) {
	for _, m := range d.Members {
		ids = append(ids, m.MemberID)
	}
	slices.Sort(ids)
	return ids
}

func phase(d kmsg.DescribeGroupsResponseGroup) string { return fmt.Sprint(d.State, memberIDs(d)) }

// settle collects the responses that are due after a change of the group.
func (r *run) settle(g *group) {
	g.seen = r.describe(r.kafka, g)
	g.members = slices.DeleteFunc(g.members, func(m *member) bool {
		gone := !slices.Contains(memberIDs(g.seen), m.id)
		if gone {
			r.collectJoin(g, m)
			r.collectSync(m)
			g.former = append(g.former, m)
		}
		return gone
	})
	if g.seen.State != preparing || !slices.ContainsFunc(g.members, func(m *member) bool { return m.join == nil }) {
		for _, m := range g.members {
			r.collectJoin(g, m)
		}
		g.seen = r.describe(r.kafka, g)
	}
	if g.seen.State != completing {
		for _, m := range g.members {
			r.collectSync(m)
		}
	}
}

func (r *run) collectJoin(g *group, m *member) (code int16) {
	if m.join == nil {
		return 0
	}
	resp := r.collect(m.join).(*kmsg.JoinGroupResponse)
	m.join = nil
	if resp.ErrorCode == 0 {
		g.generation, g.protocol = resp.Generation, resp.Protocol
	}
	if resp.ErrorCode == 0 || resp.ErrorCode == kerr.MemberIDRequired.Code {
		m.id = resp.MemberID
	}
	return resp.ErrorCode
}

func (r *run) collectSync(m *member) {
	if m.sync != nil {
		r.collect(m.sync)
		m.sync = nil
	}
}

// subscribe returns a subscription to some topics, offered with some of the group's assignors.
func (r *run) subscribe(g *group) (protocols []kmsg.JoinGroupRequestProtocol) {
	subscription := kmsg.ConsumerMemberMetadata{Version: int16(r.IntN(4)), UserData: r.bytes(4)}
	for _, t := range some(r, 2, r.topics) {
		subscription.Topics = append(subscription.Topics, t.name)
	}
	for _, name := range g.assignors {
		if r.chance(70) || (len(protocols) == 0 && name == g.assignors[len(g.assignors)-1]) {
			p := kmsg.JoinGroupRequestProtocol{Name: name, Metadata: subscription.AppendTo(nil)}
			protocols = append(protocols, p)
		}
	}
	return protocols
}

func (r *run) joinRequest(g *group, m *member) *kmsg.JoinGroupRequest {
	req := anyVersion(r, &kmsg.JoinGroupRequest{
		Group: g.name, SessionTimeoutMillis: groupTimeoutMs, RebalanceTimeoutMillis: groupTimeoutMs,
		MemberID: m.id, InstanceID: m.instance, ProtocolType: g.protocolType, Protocols: m.protocols,
	})
	if m.instance != nil {
		since(r, staticJoin, req)
	}
	return req
}

// join sends a member's JoinGroup and returns when both brokers have responded or have made it wait.
func (r *run) join(g *group, m *member, situation string) (code int16) {
	e := r.send(m.client, situation, r.joinRequest(g, m))
	m.join = e
	if g.seen.State == preparing && slices.Contains(g.members, m) {
		return 0 // it cannot fail, and until the last member has joined it changes nothing that can be seen
	}
	var now kmsg.DescribeGroupsResponseGroup
	waits := false
	r.await("Kafka has handled a JoinGroup", func() bool {
		now = r.describe(r.kafka, g)
		waits = now.State == preparing && phase(now) != phase(g.seen)
		return waits || e.kafka.finished()
	})
	if !waits {
		return r.collectJoin(g, m)
	}
	r.await("both brokers show "+phase(now), func() bool {
		return phase(r.describe(r.ours, g)) == phase(now) || e.ours.finished()
	})
	for _, id := range memberIDs(now) {
		if !slices.Contains(memberIDs(g.seen), id) {
			m.id = id
		}
	}
	return 0
}

func joinGroup(r *run) {
	g := r.memberGroup()
	idle := slices.DeleteFunc(slices.Clone(g.members), func(m *member) bool { return !m.idle() })
	static := slices.DeleteFunc(slices.Clone(g.members), func(m *member) bool { return m.instance == nil })
	switch n := r.IntN(100); {
	case g.seen.State == preparing && n < 80:
		for _, m := range some(r, maxMembers, idle) {
			r.join(g, m, "")
		}
	case g.seen.State == completing && n < 60:
		r.sync(g, g.members[0])
	case len(static) > 0 && r.chance(35):
		r.restart(g, pick(r, static...))
	case len(idle) > 0 && g.seen.State != preparing && r.chance(55):
		r.rejoin(g, pick(r, idle...))
	case len(g.members) < maxMembers:
		r.addMember(g)
	}
	r.settle(g)
}

func (r *run) addMember(g *group) {
	m := &member{client: r.fresh("m"), protocols: r.subscribe(g)}
	if r.chance(35) {
		m.instance = new(r.fresh("static"))
	}
	code := r.join(g, m, "new member")
	if code == kerr.MemberIDRequired.Code {
		if r.chance(10) {
			r.leave(g, "id that was only issued", kmsg.LeaveGroupRequestMember{MemberID: m.id})
			return
		}
		g.seen = r.describe(r.kafka, g)
		code = r.join(g, m, "new member")
	}
	if code == 0 {
		g.members = append(g.members, m)
	}
}

func (r *run) rejoin(g *group, m *member) {
	before, situation := m.protocols, "same subscription"
	if r.chance(50) {
		m.protocols, situation = r.subscribe(g), "new subscription"
	}
	if r.join(g, m, situation) != 0 {
		m.protocols = before
	}
}

// restart replaces the process of a static member.
func (r *run) restart(g *group, old *member) {
	m, situation := &member{client: r.fresh("m"), instance: old.instance, protocols: old.protocols}, "restart"
	if r.chance(30) {
		m.protocols, situation = r.subscribe(g), "restart with new assignors"
		for i := range m.protocols {
			m.protocols[i].Metadata = old.protocols[0].Metadata
		}
	}
	if r.join(g, m, situation) == 0 {
		g.members[slices.Index(g.members, old)] = m
		g.members = append(g.members, old) // until settle finds it gone
	}
}

// restartWithOtherTopics uses a group of its own, because only one of the brokers rebalances.
func restartWithOtherTopics(r *run) {
	const canSkipAssignment = 9
	g := &group{name: r.prefix + r.fresh("scratch"), protocolType: "consumer"}
	m := &member{client: r.fresh("m"), instance: new(r.fresh("static"))}
	for i, situation := range []string{"new member", restartWithNewTopics} {
		subscription := kmsg.ConsumerMemberMetadata{Topics: []string{r.topics[i].name}}
		m.id, m.protocols = "", []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}
		m.join = r.send(m.client, situation, since(r, canSkipAssignment, r.joinRequest(g, m)))
		r.collectJoin(g, m)
		if i == 0 {
			g.members = []*member{m}
			r.sync(g, m)
		}
	}
	r.leave(g, "", kmsg.LeaveGroupRequestMember{MemberID: m.id})
	r.ask(anyVersion(r, &kmsg.DeleteGroupsRequest{Groups: []string{g.name}}))
}

// joinInvalid sends a JoinGroup that is refused at once.
func joinInvalid(r *run) {
	g := r.memberGroup()
	req := r.joinRequest(g, &member{protocols: r.subscribe(g)})
	var situation string
	switch n := r.IntN(10); {
	case n == 0:
		req.Group, situation = "", "empty group id"
	case n == 1:
		req.SessionTimeoutMillis, situation = pick[int32](r, -1, 0, 999, 1_800_001), "invalid session timeout"
	case n == 2:
		req.Protocols, situation = nil, "no assignors"
	case n == 3:
		req.ProtocolType, situation = "", "no protocol type"
	case n == 4 && len(g.members) > 0:
		req.ProtocolType, situation = "other", "other protocol type"
	case n == 5 && len(g.members) > 0:
		req.Protocols = req.Protocols[:1]
		req.Protocols[0].Name, situation = "other", "other assignor"
	case n == 6:
		// The id that MortarMQ issues keeps the group alive, so its name lacks the prefix, which hides it from lists.
		since(r, 4, req).Group, req.SessionTimeoutMillis, situation = "short-session", 3000, shortSessionTimeout
		r.collect(r.send("short", situation, req))
		return
	default:
		m := r.unknownMember(g)
		req = r.joinRequest(g, &member{id: m.id, instance: m.instance, protocols: req.Protocols})
		situation = "former member"
	}
	r.askIn(situation, req)
	r.settle(g)
}

// unknownMember returns a member that the group does not have.
func (r *run) unknownMember(g *group) *member {
	if len(g.former) > 0 && r.chance(80) {
		return pick(r, g.former...)
	}
	m := &member{id: "stranger"}
	if len(g.members) > 0 && r.chance(50) {
		m.instance = pick(r, g.members...).instance
	}
	return m
}

// speaker returns who sends a request and in which generation. Sometimes one of the two is out of date.
func (r *run) speaker(g *group) (m *member, generation int32, situation string) {
	switch n := r.IntN(100); {
	case len(g.members) == 0 || n < 12:
		return r.unknownMember(g), g.generation, "former member"
	case n < 24:
		return pick(r, g.members...), g.generation + pick[int32](r, -1, 1), "wrong generation"
	}
	return pick(r, g.members...), g.generation, ""
}

func syncGroup(r *run) {
	g := r.memberGroup()
	m, generation, situation := r.speaker(g)
	req := r.syncRequest(g, m)
	switch {
	case situation != "":
		req.Generation = generation
		r.askIn(situation, req)
	case r.chance(8):
		since(r, 5, req).Protocol = new("other")
		r.askIn("other assignor", req)
	case m.idle():
		r.sync(g, m)
		r.settle(g)
	}
}

func (r *run) syncRequest(g *group, m *member) *kmsg.SyncGroupRequest {
	req := anyVersion(r, &kmsg.SyncGroupRequest{
		Group: g.name, Generation: g.generation, MemberID: m.id, InstanceID: m.instance,
		ProtocolType: &g.protocolType, Protocol: g.protocol,
	})
	if req.Protocol == nil {
		req.Protocol = new("range")
	}
	return req
}

func (r *run) sync(g *group, m *member) {
	req := r.syncRequest(g, m)
	for _, other := range g.members {
		if m == g.members[0] && r.chance(90) {
			assignment := kmsg.SyncGroupRequestGroupAssignment{MemberID: other.id, MemberAssignment: r.text(6)}
			req.GroupAssignment = append(req.GroupAssignment, assignment)
		}
	}
	m.sync = r.send(m.client, "", req)
	if m == g.members[0] {
		r.collectSync(m)
	}
}

func heartbeat(r *run) {
	g := r.memberGroup()
	m, generation, situation := r.speaker(g)
	req := anyVersion(r, &kmsg.HeartbeatRequest{
		Group: g.name, Generation: generation, MemberID: m.id, InstanceID: m.instance,
	})
	r.transmit(func() { r.askIn(situation, req) })
}

func leaveGroup(r *run) {
	g := r.memberGroup()
	var leaving []kmsg.LeaveGroupRequestMember
	situation := ""
	everybody := r.chance(15) && !slices.ContainsFunc(g.members, func(m *member) bool { return !m.idle() })
	for i, m := range g.members {
		// Kafka never responds to the waiting SyncGroup of a member that leaves.
		if everybody || (m.sync == nil && len(leaving) == 0 && (i > 0 || len(g.members) <= 2) && r.chance(45)) {
			leaving = append(leaving, kmsg.LeaveGroupRequestMember{MemberID: m.id, InstanceID: m.instance})
			if m.instance != nil && r.chance(40) {
				leaving[len(leaving)-1].MemberID = "" // as an administrator does
			}
		}
	}
	if len(leaving) == 0 || r.chance(10) {
		m := r.unknownMember(g)
		leaving = append(leaving, kmsg.LeaveGroupRequestMember{MemberID: m.id, InstanceID: m.instance})
		situation = "former member"
	}
	r.leave(g, situation, leaving...)
	r.settle(g)
}

func (r *run) leave(g *group, situation string, members ...kmsg.LeaveGroupRequestMember) {
	req := anyVersion(r, &kmsg.LeaveGroupRequest{Group: g.name, MemberID: members[0].MemberID, Members: members})
	if len(members) > 1 || req.MemberID == "" {
		since(r, 3, req)
	}
	r.askIn(situation, req)
}

// someGroupNames returns names for an administrator's request. Now and then one is unknown, empty or repeated.
func (r *run) someGroupNames() (names []string, situation string) {
	for _, g := range some(r, 2, r.groups) {
		names = append(names, g.name)
	}
	switch r.IntN(16) {
	case 0, 1:
		return append(names, r.prefix+"missing"), ""
	case 2:
		return []string{""}, emptyGroupID
	case 3:
		return append(names, names[0]), groupNamedTwice
	}
	return names, ""
}

func describeGroups(r *run) {
	names, situation := r.someGroupNames()
	req := &kmsg.DescribeGroupsRequest{Groups: names, IncludeAuthorizedOperations: r.chance(30)}
	r.askIn(situation, anyVersion(r, req))
}

func listGroups(r *run) {
	req := anyVersion(r, kmsg.NewPtrListGroupsRequest())
	if r.chance(50) {
		req.StatesFilter = some(r, 2, []string{"Empty", "stable", " Stable ", preparing, completing, "Dead", "?"})
	}
	if r.chance(30) {
		req.TypesFilter = some(r, 2, []string{"classic", "Classic", "consumer", "share"})
	}
	r.ask(req)
}

func deleteGroups(r *run) {
	names, situation := r.someGroupNames()
	r.askIn(situation, anyVersion(r, &kmsg.DeleteGroupsRequest{Groups: names}))
	for _, g := range r.groups {
		r.settle(g)
	}
}
