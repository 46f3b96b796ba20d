package upgrade

import (
	"encoding/json"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// The members send no heartbeats while the test does other things.
var consumerConfigs = map[string]string{"consumer.session.timeout.ms": "3600000"}

// A consumerGroup uses Kafka's consumer protocol, and is in the middle of a rebalance: its first member has yet to give
// up two of the four partitions, and the second waits for them.
type consumerGroup struct {
	name          string // of the group and its topic
	topic         [16]byte
	first, second consumerMember
	offset        int64 // committed in partition 0
	described     surface
	// restores is the deployment's count when the members joined. Every restore drops them, also a final one.
	restores int
}

type consumerMember struct {
	id       string
	epoch    int32
	assigned []int32
}

func writeConsumerGroup(d *deployment, prefix string) state {
	g := &consumerGroup{name: prefix + "-consumers"}
	shell{prefix}.run(d, "topics create @-consumers --partitions 4")
	setGroupConfigs(d, g.name, consumerConfigs)
	g.beginRebalance(d)
	g.commit(d)
	g.described = g.describe(d)
	return g
}

// beginRebalance has a static member join by name, and then a dynamic one by pattern.
func (g *consumerGroup) beginRebalance(d *deployment) {
	g.first, g.second = consumerMember{id: "first"}, consumerMember{id: "second"}
	g.topic, g.restores = kafkaTopicID(d, g.name), d.restores
	g.heartbeat(d, &g.first, kmsg.ConsumerGroupHeartbeatRequest{
		InstanceID: new("static"), RackID: new("rack"), SubscribedTopicNames: []string{g.name},
	})
	g.awaitAssigned(d, &g.first, partitions)
	g.heartbeat(d, &g.first, kmsg.ConsumerGroupHeartbeatRequest{}) // reports them
	g.heartbeat(d, &g.second, kmsg.ConsumerGroupHeartbeatRequest{SubscribedTopicRegex: new(g.name + "|other")})
	g.awaitAssigned(d, &g.first, partitions/2)
}

// heartbeat completes req, reports the member's last assignment as its own, and notes the new one.
func (g *consumerGroup) heartbeat(d *deployment, m *consumerMember, req kmsg.ConsumerGroupHeartbeatRequest) {
	d.t.Helper()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, g.name, m.id, m.epoch
	req.RebalanceTimeoutMillis, req.Topics = 3_600_000, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	if len(m.assigned) > 0 {
		req.Topics = append(req.Topics,
			kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: g.topic, Partitions: m.assigned})
	}
	r := callKafka(d, &req, func(r *kmsg.ConsumerGroupHeartbeatResponse) int16 { return r.ErrorCode })
	m.epoch = r.MemberEpoch
	if r.Assignment != nil {
		m.assigned = nil
		for _, topic := range r.Assignment.Topics {
			m.assigned = append(m.assigned, topic.Partitions...)
		}
	}
}

func (g *consumerGroup) awaitAssigned(d *deployment, m *consumerMember, n int) {
	d.t.Helper()
	await.Equal(d.t, "the "+m.id+" member of "+g.name+" has its partitions", n, func() int {
		if len(m.assigned) != n {
			g.heartbeat(d, m, kmsg.ConsumerGroupHeartbeatRequest{})
		}
		return len(m.assigned)
	})
}

// commit advances the offset, which only a member with a valid epoch can do.
func (g *consumerGroup) commit(d *deployment) {
	g.offset++
	member := &kmsg.OffsetCommitRequest{Group: g.name, MemberID: g.first.id, Generation: g.first.epoch}
	commitOffset(d, member, g.name, 0, g.offset)
}

// describe records what is stored of the members. Their target is not.
func (g *consumerGroup) describe(d *deployment) surface {
	facts := surface{}
	group := callKafka(d, &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{g.name}},
		func(r *kmsg.ConsumerGroupDescribeResponse) int16 { return r.Groups[0].ErrorCode }).Groups[0]
	for _, m := range group.Members {
		m.TargetAssignment = kmsg.Assignment{}
		text, err := json.Marshal(m)
		check(d.t, err)
		facts.addJSON(g.name+" member "+m.MemberID, string(text), func(string) bool { return false })
	}
	return facts
}

func (g *consumerGroup) verify(d *deployment) {
	t := d.t
	wantKafkaGroup(d, g.name, "consumer", consumerConfigs)
	offsets := callKafka(d, &kmsg.OffsetFetchRequest{
		Version: 5, Group: g.name, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: g.name, Partitions: []int32{0}}},
	}, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode })
	if got := offsets.Topics[0].Partitions[0].Offset; got != g.offset {
		t.Errorf("group %s has offset %d, want %d", g.name, got, g.offset)
	}
	if members := g.describe(d); g.restores == d.restores {
		compare(t, g.described, members, 20)
	} else if len(members) > 0 {
		t.Errorf("group %s has members after a restore: %v", g.name, members)
	}
}

// finish completes the rebalance. Unless they were dropped, the members continue without joining again.
func (g *consumerGroup) finish(d *deployment) {
	if g.restores != d.restores {
		g.beginRebalance(d)
	}
	g.heartbeat(d, &g.second, kmsg.ConsumerGroupHeartbeatRequest{})
	if len(g.second.assigned) > 0 {
		d.t.Fatalf("group %s has given away partitions %v, which a member still holds", g.name, g.second.assigned)
	}
	g.heartbeat(d, &g.first, kmsg.ConsumerGroupHeartbeatRequest{})
	g.awaitAssigned(d, &g.second, partitions/2)
	all := slices.Sorted(slices.Values(slices.Concat(g.first.assigned, g.second.assigned)))
	if !slices.Equal(all, []int32{0, 1, 2, 3}) {
		d.t.Errorf("the members of %s have the partitions %v and %v", g.name, g.first.assigned, g.second.assigned)
	}
	g.commit(d)
	g.described = g.describe(d)
}
