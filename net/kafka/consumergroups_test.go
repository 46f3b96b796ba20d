package kafka

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// consumerBeat is the next heartbeat of a member of the group billing.
type consumerBeat = kmsg.ConsumerGroupHeartbeatRequest

func newConsumer(id string, topics ...string) *consumerBeat {
	return &consumerBeat{
		Version: 1, Group: "billing", MemberID: id, RebalanceTimeoutMillis: 600_000, SubscribedTopicNames: topics,
		Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
}

// expectAssigned sends a heartbeat, checks the number of assigned partitions, and has the next heartbeat report them.
func (c *testConn) expectAssigned(m *consumerBeat, want int) {
	c.t.Helper()
	resp, got := ask[*kmsg.ConsumerGroupHeartbeatResponse](c, m), 0
	if resp.ErrorCode != 0 {
		c.t.Fatalf("%s: %v", m.MemberID, kerr.ErrorForCode(resp.ErrorCode))
	}
	m.MemberEpoch, m.Topics = resp.MemberEpoch, m.Topics[:0]
	for _, t := range resp.Assignment.Topics {
		m.Topics, got = append(m.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic(t)), got+len(t.Partitions)
	}
	if got != want {
		c.t.Fatalf("%s has %d partitions, want %d", m.MemberID, got, want)
	}
}

func consumerCommit(id string, epoch, partition int32) *kmsg.OffsetCommitRequest {
	req := commitRequest("billing", "orders")
	req.Version, req.MemberID, req.Generation, req.Topics[0].Partitions[0].Partition = 9, id, epoch, partition
	return req
}

func (c *testConn) expectGroupType(want string) {
	c.t.Helper()
	groups := ask[*kmsg.ListGroupsResponse](c, &kmsg.ListGroupsRequest{Version: 5}).Groups
	if len(groups) != 1 || groups[0].GroupType != want {
		c.t.Fatalf("the groups are %+v, want one of type %s", groups, want)
	}
}

func TestConsumerProtocol_ARevocationSurvivesARestartOnAFullDisk(t *testing.T) {
	b := startBroker(t, Options{})
	c, first, second := b.dial(), newConsumer("first", "orders"), newConsumer("second", "orders")
	c.create("orders", 2)
	c.expectAssigned(first, 2)
	c.expectAssigned(second, 0)
	c.expectAssigned(first, 1)
	epoch := first.MemberEpoch

	b.spaceReserve = 1 << 60
	b.restart()
	c = b.dial()
	await.Equal(t, "the disk counts as full", api.ErrKafkaStorageError, func() int16 {
		_, code := c.produce("orders", encode("none", values("a")))
		return code
	})
	c.expectAssigned(second, 0)
	c.expect(consumerCommit("first", epoch, 1))
	c.expectAssigned(first, 1)
	c.expectAssigned(second, 1)
	c.expect(consumerCommit("first", epoch, 0))
	c.expect(consumerCommit("first", epoch, 1), kerr.StaleMemberEpoch)
	c.expect(consumerCommit("", -1, 1), kerr.UnknownMemberID)
	c.expectAssigned(newConsumer("third", "orders"), 0)
}

func TestConsumerProtocol_FencesTheTransactionOfAFormerOwner(t *testing.T) {
	_, p := startTransactor(t)
	p.create("other", 1)
	m := newConsumer("m", "orders")
	p.expectAssigned(m, 1)
	stage := inVersion(5, p.stage(1))
	p.expect(stage) // without a member
	stage.MemberID, stage.Generation = m.MemberID, m.MemberEpoch
	m.SubscribedTopicNames = []string{"orders", "other"}
	p.expectAssigned(m, 2)
	p.expect(stage) // with an earlier epoch
	m.SubscribedTopicNames = []string{"other"}
	p.expectAssigned(m, 1)
	p.expectAssigned(m, 1)
	p.expect(stage, kerr.IllegalGeneration)
	m.MemberEpoch = -1
	p.expect(m)
	p.expect(stage, kerr.UnknownMemberID)
}

func TestConsumerProtocol_APatternFollowsTopicsAndGrants(t *testing.T) {
	b := startBroker(t, withUsers())
	root, c := b.dial().logIn("root"), b.dial().logIn("consumer")
	for _, topic := range []string{"orders.eu", "orders.europe", "secret.eu"} {
		root.create(topic, 2)
	}
	first, second := newConsumer("first"), newConsumer("second")
	first.SubscribedTopicRegex, second.SubscribedTopicRegex = new(`.*\.eu|rders.*`), new(`.*\.eu|rders.*`)
	c.expectAssigned(first, 2)
	c.expectAssigned(second, 0)
	c.expectAssigned(first, 1)
	both := func(n int) {
		t.Helper()
		c.expectAssigned(first, n)
		c.expectAssigned(second, n)
	}
	both(1)
	root.create("orders2.eu", 2)
	both(2)
	root.expect(&kmsg.CreatePartitionsRequest{
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "orders.eu", Count: 4}},
	})
	both(3)
	root.expect(&kmsg.DeleteTopicsRequest{TopicNames: []string{"orders2.eu"}})
	both(2)
	wider := maps.Clone(grants)
	wider["consumer"] = `"consume":["*"]`
	b.opts.Access.Update(rules(wider))
	both(3)
	b.opts.Access.Update(rules(grants))
	both(2)
}

func TestConsumerProtocol_NeedsGrantsForAllTopicsOfTheGroup(t *testing.T) {
	b := startBroker(t, withUsers())
	root, c, m := b.dial().logIn("root"), b.dial().logIn("consumer"), newConsumer("m", "secret")
	c.expect(m, kerr.TopicAuthorizationFailed)
	root.expectAssigned(m, 0)
	m.MemberEpoch = -1
	for _, req := range []kmsg.Request{
		m, newConsumer("other", "orders"), &kmsg.LeaveGroupRequest{Group: "billing", MemberID: "m"},
		&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}},
	} {
		c.expect(req, kerr.GroupAuthorizationFailed)
	}
}

func TestConsumerProtocol_RefusesWhatExceedsALimit(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	for _, pattern := range []string{"a)|(b", "(?=a)", strings.Repeat("a", 1025), "(abcde){1000}"} {
		m := newConsumer("m")
		m.SubscribedTopicRegex = &pattern
		c.expect(m, kerr.InvalidRegularExpression)
	}
	for _, id := range []string{strings.Repeat("m", 256), "a\nb", "\xff"} {
		c.expect(newConsumer(id, "orders"), kerr.InvalidRequest)
	}
	c.expect(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}}, kerr.GroupIDNotFound)
	longest := newConsumer(strings.Repeat("m", 255), "orders")
	longest.Group = strings.Repeat("g", 512)
	c.expectAssigned(longest, 0)
}

func TestGroupTypes_DeletingACorruptGroupFreesItsID(t *testing.T) {
	b, written := startBroker(t, Options{}), make(chan error, 1)
	b.dial().create("orders", 1)
	rows := []coord.Row{{Key: "\x00\x07billing", Value: []byte("corrupt")}}
	b.engine.KafkaGroups().Write(rows, func(err error) { written <- err })
	must(0, <-written)
	b.restart()
	c, m := b.dial(), newConsumer("m", "orders")
	for _, join := range []kmsg.Request{
		m, joinRequest("billing", &kmsg.ConsumerMemberMetadata{}), shareJoinRequest("orders"),
	} {
		c.expect(join, kerr.CoordinatorNotAvailable)
	}
	c.expect(commitRequest("other", "orders"))
	if stats := must(b.kafka.groupCoordinator.Stats(b.ctx(), b.engine, coord.Query{})); len(stats) != 1 {
		t.Errorf("the statistics must show the other group, but are %+v", stats)
	}
	c.expect(&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}})
	b.restart()
	b.dial().expectAssigned(m, 1)
}

func TestOffsets_ACorruptRowStopsOnlyItsGroup(t *testing.T) {
	b, written := startBroker(t, Options{}), make(chan error, 1)
	b.dial().create("orders", 1)
	rows := []coord.Row{{Key: "\x00\x07billing" + strings.Repeat("\x00", 12), Value: []byte("corrupt")}}
	b.engine.WriteKafkaRows(rows, func(err error) { written <- err })
	must(0, <-written)
	b.restart()
	reported := func() string {
		offsets, _ := b.kafka.CorruptGroups()
		return strings.Join(offsets, " ")
	}
	await.Equal(t, "the group is reported without a request", "billing", reported)
	c, fetch := b.dial(), &kmsg.OffsetFetchRequest{Version: 7, Group: "billing"}
	c.expect(fetch, kerr.CoordinatorNotAvailable)
	c.expect(commitRequest("billing", "orders"), kerr.CoordinatorNotAvailable)
	c.expect(commitRequest("other", "orders"))
	if stats := must(b.kafka.Groups(b.ctx(), b.engine, coord.Query{})); len(stats) != 2 {
		t.Errorf("the statistics must show both groups, but are %+v", stats)
	}
	c.expect(&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}})
	await.Equal(t, "the report ends", "", reported)
	b.restart()
	b.dial().expect(fetch)
}

func TestGroupTypes_AStaticMemberChangesItsProtocolWithoutATimeout(t *testing.T) {
	b := startBroker(t, Options{})
	c, m := b.dial(), newConsumer("m", "orders")
	c.create("orders", 2)
	classic := joinRequest("billing", &kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}})
	classic.Version, classic.InstanceID, m.InstanceID = 5, new("static"), new("static")
	c.expect(classic)
	c.expectAssigned(m, 2)
	b.restart()
	c = b.dial()
	c.expectGroupType("consumer")
	m.MemberEpoch = -2
	c.expect(m)
	joined := ask[*kmsg.JoinGroupResponse](c, classic)
	c.expect(&kmsg.HeartbeatRequest{Group: "billing", MemberID: joined.MemberID, Generation: joined.Generation},
		kerr.RebalanceInProgress)
	c.expectGroupType("classic")
}

func TestGroupTypes_ExcludeEachOther(t *testing.T) {
	b := startBroker(t, Options{})
	c, m, connect := b.dial(), newConsumer("m", "orders"), joinRequest("billing", &kmsg.ConsumerMemberMetadata{})
	connect.ProtocolType = "connect"
	claim := func(want error) {
		t.Helper()
		got := kerr.ErrorForCode(b.kafka.groupCoordinator.ClaimAsShareGroup(&api.Call{View: b.View()}, "billing"))
		if !errors.Is(got, want) {
			t.Fatalf("as a share group: got %v, want %v", got, want)
		}
	}
	c.create("orders", 1)
	worker := ask[*kmsg.JoinGroupResponse](c, connect).MemberID
	c.expect(m, kerr.GroupIDNotFound)
	claim(kerr.GroupIDNotFound)
	c.expect(&kmsg.LeaveGroupRequest{Group: "billing", MemberID: worker})

	c.expectAssigned(m, 1)
	c.expect(connect, kerr.InconsistentGroupProtocol)
	claim(kerr.GroupIDNotFound)
	c.expect(&kmsg.LeaveGroupRequest{Group: "billing", MemberID: m.MemberID})
	c.expect(&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}})

	claim(nil)
	b.restart()
	c = b.dial()
	c.expectGroupType("share")
	c.expect(newConsumer("m", "orders"), kerr.GroupIDNotFound)
	c.expect(joinRequest("billing", &kmsg.ConsumerMemberMetadata{}), kerr.InconsistentGroupProtocol)
	c.expect(consumerCommit("", -1, 0), kerr.GroupIDNotFound)
}
