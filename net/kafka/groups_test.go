package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// The tests with stock clients and real processes are in tests/ports/kafka.

func commitRequest(group, topic string) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{Version: 8, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1),
	}}}
}

func joinRequest(group string, subscription *kmsg.ConsumerMemberMetadata) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{
		Version: 3, Group: group, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
}

func TestGroups_RightsCoverEveryTopicOfAGroup(t *testing.T) {
	b := startBroker(t, withUsers())
	root, consumer, admin := b.dial().logIn("root"), b.dial().logIn("consumer"), b.dial().logIn("admin")
	for _, topic := range []string{"orders", "secret"} {
		root.create(topic, 1)
		root.receiveAfter(commitRequest("billing", topic))
	}
	root.receiveAfter(commitRequest("audit", "orders"))

	if groups := ask[*kmsg.ListGroupsResponse](admin, &kmsg.ListGroupsRequest{}).Groups; len(groups) != 1 || groups[0].Group != "audit" {
		t.Errorf("ListGroups lists %+v", groups)
	}
	if topics := ask[*kmsg.OffsetFetchResponse](consumer, &kmsg.OffsetFetchRequest{Version: 7, Group: "billing"}).Topics; len(topics) != 1 || topics[0].Topic != "orders" {
		t.Errorf("OffsetFetch lists %+v", topics)
	}
	for _, resp := range []kmsg.Response{
		consumer.receiveAfter(joinRequest("billing", &kmsg.ConsumerMemberMetadata{Topics: []string{"orders", "secret"}})),
		consumer.receiveAfter(commitRequest("billing", "secret")),
		consumer.receiveAfter(&kmsg.DescribeGroupsRequest{Groups: []string{"billing"}}),
		admin.receiveAfter(&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}),
	} {
		if !denied(resp) {
			t.Errorf("%s was allowed: %+v", kmsg.NameForKey(resp.Key()), resp)
		}
	}
}

func TestGroups_DescriptionHasTheCallersOperations(t *testing.T) {
	b := startBroker(t, withUsers())
	root := b.dial().logIn("root")
	root.create("orders", 1)
	root.receiveAfter(commitRequest("billing", "orders"))
	describe := &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"billing"}, IncludeAuthorizedOperations: true}
	for user, mayDelete := range map[string]bool{"root": true, "consumer": false} {
		set := ask[*kmsg.DescribeGroupsResponse](b.dial().logIn(user), describe).Groups[0].AuthorizedOperations
		if set&(1<<kmsg.ACLOperationRead) == 0 || (set&(1<<kmsg.ACLOperationDelete) != 0) != mayDelete {
			t.Errorf("%s has the operations %b", user, set)
		}
	}
}

// Members that wait for a rebalance must not hold the request memory that the others need to join it.
func TestGroups_WaitingJoinsDoNotExhaustRequestMemory(t *testing.T) {
	b := startBroker(t, Options{})
	const size = maxRequestBytes / 2
	leader, req := b.dial(), joinRequest("billing", &kmsg.ConsumerMemberMetadata{UserData: make([]byte, size)})
	id := ask[*kmsg.JoinGroupResponse](leader, req).MemberID
	members := 2 * decodedRequestBudget / (size * decodedSizeFactor)
	for range members - 1 {
		b.dial().send(req)
	}
	describe := &kmsg.DescribeGroupsRequest{Groups: []string{"billing"}}
	await.Equal(t, "all members are joining", members, func() int {
		return len(ask[*kmsg.DescribeGroupsResponse](leader, describe).Groups[0].Members)
	})
	req.MemberID = id
	if joined := ask[*kmsg.JoinGroupResponse](leader, req); len(joined.Members) != members {
		t.Errorf("%d of %d members joined, with error %d", len(joined.Members), members, joined.ErrorCode)
	}
}

func TestGroups_MembershipNeedsTheOtherMembersTopics(t *testing.T) {
	b := startBroker(t, withUsers())
	root, consumer := b.dial().logIn("root"), b.dial().logIn("consumer")
	member := ask[*kmsg.JoinGroupResponse](root, joinRequest("billing", &kmsg.ConsumerMemberMetadata{Topics: []string{"secret"}})).MemberID
	for _, req := range []kmsg.Request{
		&kmsg.LeaveGroupRequest{Group: "billing", MemberID: member},
		joinRequest("billing", &kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}),
	} {
		if resp := consumer.receiveAfter(req); !denied(resp) {
			t.Errorf("%s was allowed: %+v", kmsg.NameForKey(req.Key()), resp)
		}
	}
}
