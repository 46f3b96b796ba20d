//go:build interop

package differential

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Each move here plays the whole life of a group of the consumer protocol. Groups with several members use the range
// assignor, because Kafka's uniform one chooses by hash order. Kafka resolves patterns in the background, so only
// invalid ones are sent.

const (
	leaveEpoch, awayEpoch = -1, -2
	// memberEpochs is the first version of OffsetCommit and OffsetFetch for the consumer protocol.
	memberEpochs = 9
)

type consumerGroup struct {
	*run
	name, assignor string
	size           int
	members        []*consumer
}

// consumer is a member. owned is what it last reported, and assigned what it was last told.
type consumer struct {
	id              string
	instance        *string
	epoch           int32
	topics          []string
	owned, assigned []kmsg.ConsumerGroupHeartbeatRequestTopic
}

func consumerGroupLife(r *run) {
	g := &consumerGroup{run: r, name: r.prefix + r.fresh("consumers"), assignor: "range", size: maxMembers}
	if r.chance(25) {
		g.assignor, g.size = "uniform", 1
	}
	r.askIn(missingGroup, g.request(&consumer{id: "stranger", epoch: 1}))
	g.inspect()
	for range 30 {
		if len(g.members) == 0 || (len(g.members) < g.size && r.chance(15)) {
			g.add()
			continue
		}
		pick(r, g.beat, g.beat, g.beat, g.beat, g.commit, g.commit, g.fetchOffsets, g.depart, g.beatInvalid)(
			pick(r, g.members...))
		if r.chance(25) {
			g.inspect()
		}
	}
	deletion := anyVersion(r, &kmsg.DeleteGroupsRequest{Groups: []string{g.name}})
	for _, m := range g.members {
		r.ask(deletion)
		m.epoch = leaveEpoch
		r.ask(g.request(m))
	}
	g.inspect()
	g.commit(&consumer{epoch: -1})
	r.ask(deletion)
}

func (g *consumerGroup) request(m *consumer) *kmsg.ConsumerGroupHeartbeatRequest {
	req := anyVersion(g.run, kmsg.NewPtrConsumerGroupHeartbeatRequest())
	req.Group, req.MemberID, req.MemberEpoch, req.InstanceID = g.name, m.id, m.epoch, m.instance
	return req
}

func (g *consumerGroup) fullRequest(m *consumer) *kmsg.ConsumerGroupHeartbeatRequest {
	req := g.request(m)
	req.RebalanceTimeoutMillis, req.ServerAssignor, req.SubscribedTopicNames = groupTimeoutMs, &g.assignor, m.topics
	req.Topics = append([]kmsg.ConsumerGroupHeartbeatRequestTopic{}, m.owned...)
	return req
}

func (g *consumerGroup) exchange(m *consumer, situation string, req kmsg.Request) {
	resp := g.askIn(situation, req).(*kmsg.ConsumerGroupHeartbeatResponse)
	m.epoch = resp.MemberEpoch
	if resp.Assignment != nil {
		m.assigned = nil
		for _, t := range resp.Assignment.Topics {
			m.assigned = append(m.assigned, kmsg.ConsumerGroupHeartbeatRequestTopic(t))
		}
	}
}

func (g *consumerGroup) someTopics() (names []string) {
	for _, t := range some(g.run, 2, g.topics) {
		names = append(names, t.name)
	}
	return names
}

func (g *consumerGroup) add() {
	m := &consumer{id: g.fresh("m"), topics: g.someTopics()}
	if g.chance(40) {
		m.instance = new(g.fresh("instance"))
	}
	req := g.fullRequest(m)
	req.RackID = pick(g.run, nil, new("rack"))
	g.exchange(m, "", req)
	g.members = append(g.members, m)
}

func (g *consumerGroup) beat(m *consumer) {
	switch n := g.IntN(10); {
	case n < 2:
		g.exchange(m, withoutReport, g.request(m))
	case n < 4: // it has not acted on its assignment yet
		g.exchange(m, "", g.fullRequest(m))
	case n < 6:
		m.owned, m.topics = m.assigned, g.someTopics()
		g.exchange(m, "new subscription", g.fullRequest(m))
	default:
		m.owned = m.assigned
		req := g.request(m)
		req.Topics = g.fullRequest(m).Topics
		g.exchange(m, "", req)
	}
}

func (g *consumerGroup) depart(m *consumer) {
	switch {
	case m.instance != nil && g.chance(70):
		next := consumer{id: g.fresh("m"), instance: m.instance, topics: m.topics}
		g.askIn("instance in use", g.fullRequest(&next))
		stale := g.request(m)
		m.epoch = awayEpoch
		g.ask(g.request(m))
		g.inspect()
		*m = next
		g.exchange(m, "restart", g.fullRequest(m))
		g.askIn("replaced member", stale)
		return
	case g.chance(30):
		g.leave(&group{name: g.name}, "", kmsg.LeaveGroupRequestMember{MemberID: m.id, InstanceID: m.instance})
	default:
		m.epoch = leaveEpoch
		g.ask(g.request(m))
	}
	g.members = slices.DeleteFunc(g.members, func(other *consumer) bool { return other == m })
}

func (g *consumerGroup) beatInvalid(m *consumer) {
	req := g.fullRequest(&consumer{id: "stranger", topics: m.topics})
	pick(g.run,
		func() { req.Group = "" },
		func() { since(g.run, 1, req).MemberID = "" },
		func() { req.InstanceID = new("") },
		func() { req.RackID = new("") },
		func() { req.RebalanceTimeoutMillis = -1 },
		func() { req.Topics = nil },
		func() { req.SubscribedTopicNames = nil },
		func() { req.ServerAssignor = new("sticky") },
		func() { since(g.run, 1, req).SubscribedTopicRegex = new("(") },
		func() { req.MemberEpoch = pick[int32](g.run, -3, leaveEpoch, m.epoch) },
		func() { req.MemberID, req.MemberEpoch = m.id, m.epoch+1 },
	)()
	g.askIn("invalid", req)
}

// identity returns a member id and an epoch, one of which is sometimes wrong.
func (g *consumerGroup) identity(m *consumer) (id string, epoch int32) {
	switch n := g.IntN(10); {
	case n == 0 || m.epoch < 0:
		return "", -1
	case n == 1:
		return "stranger", m.epoch
	}
	return m.id, m.epoch + pick[int32](g.run, 0, 0, -1, -1, 1)
}

func (g *consumerGroup) commit(m *consumer) {
	req := since(g.run, pick[int16](g.run, 0, memberEpochs, memberEpochs), kmsg.NewPtrOffsetCommitRequest())
	req.Group = g.name
	req.MemberID, req.Generation = g.identity(m)
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset = g.Int32N(2), g.Int64N(50)
	req.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic:      pick(g.run, append(g.someTopics(), m.topics...)...),
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{p},
	}}
	g.askIn("consumer protocol", req)
}

func (g *consumerGroup) fetchOffsets(m *consumer) {
	id, epoch := g.identity(m)
	asked := kmsg.OffsetFetchRequestGroup{Group: g.name, MemberEpoch: epoch}
	if id != "" {
		asked.MemberID = &id
	}
	g.ask(since(g.run, memberEpochs, &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{asked}}))
}

// inspect sends one of the requests of Kafka's tools.
func (g *consumerGroup) inspect() {
	names := []string{g.name, pick(g.run, g.groups...).name}
	switch g.IntN(6) {
	case 0:
		listGroups(g.run)
	case 1:
		g.ask(anyVersion(g.run, &kmsg.DescribeGroupsRequest{Groups: names[:1]}))
	case 2:
		g.ask(&kmsg.OffsetDeleteRequest{Group: g.name, Topics: []kmsg.OffsetDeleteRequestTopic{{
			Topic: g.someTopics()[0], Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, 1),
		}}})
	default:
		req := &kmsg.ConsumerGroupDescribeRequest{Groups: names, IncludeAuthorizedOperations: g.chance(30)}
		g.ask(anyVersion(g.run, req))
	}
}
