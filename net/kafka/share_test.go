package kafka

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// fullQueues has room for no worker. The tests in tests/ports/kafka use real ones.
type fullQueues struct{}

func (fullQueues) Close() {}

func (fullQueues) Join(context.Context, workqueue.Membership) (workqueue.Worker, error) {
	return nil, workqueue.ErrLimit
}

func shareJoinRequest(topics ...string) *kmsg.ShareGroupHeartbeatRequest {
	return &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "billing", MemberID: "m", SubscribedTopicNames: topics}
}

func shareFetchRequest(member string, epoch int32, topics ...[16]byte) *kmsg.ShareFetchRequest {
	req := &kmsg.ShareFetchRequest{Version: 2, GroupID: new("billing"), MemberID: &member, ShareSessionEpoch: epoch}
	for _, id := range topics {
		req.MaxRecords, req.Topics = 1, append(req.Topics, kmsg.ShareFetchRequestTopic{
			TopicID: id, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1),
		})
	}
	return req
}

func groupConfigRequest(group string) kmsg.Request {
	req := editRequest(group, kmsg.IncrementalAlterConfigOpSet, "share.auto.offset.reset", "earliest")
	req.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig
	return req
}

// expectError checks the first error in the response to a request.
func (c *testConn) expectError(req kmsg.Request, want *kerr.Error) {
	c.t.Helper()
	if got := kerr.TypedErrorForCode(cmp.Or(errorCodes(reflect.ValueOf(c.receiveAfter(req)))...)); got != want {
		c.t.Fatalf("%s: got %v, want %v", kmsg.NameForKey(req.Key()), got, want)
	}
}

func TestShareSessions_AreLimitedPerUserAndEndWithTheirConnection(t *testing.T) {
	b := startBroker(t, withUsers())
	root, c := b.dial().logIn("root"), b.dial().logIn("consumer")
	for i := range 1000 {
		c.expectError(shareFetchRequest(fmt.Sprint(i), 0), nil)
	}
	c.expectError(shareFetchRequest("more", 0), kerr.ShareSessionLimitReached)
	c.expectError(shareFetchRequest("0", 0), nil) // it replaces one
	root.expectError(shareFetchRequest("0", 1), kerr.ShareSessionNotFound)
	root.expectError(shareFetchRequest("0", 0), nil)
	c.expectError(shareFetchRequest("0", 1), nil)
	id := ask[*kmsg.CreateTopicsResponse](root, createRequest("orders", 1)).Topics[0].TopicID
	root.expectError(shareFetchRequest("no worker", 0, id), kerr.ShareSessionLimitReached)
	root.expectError(shareJoinRequest(make([]string, 65)...), kerr.InvalidRequest)
	c.Close()
	want := ShareStats{Sessions: 1, Refused: 2}
	await.Equal(t, "the counts", want, func() ShareStats { return b.kafka.Stats().Share })
}

func TestShareGroupDescribe_BoundsItsResponse(t *testing.T) {
	c, join := startBroker(t, Options{}).dial(), shareJoinRequest()
	for i := range 64 {
		join.SubscribedTopicNames = append(join.SubscribedTopicNames, fmt.Sprintf("%0249d", i))
	}
	describe := &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{join.GroupID}}
	lasting := editRequest(join.GroupID, kmsg.IncrementalAlterConfigOpSet, "share.session.timeout.ms", "3600000")
	lasting.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig
	c.expectError(lasting, nil) // the members send no further heartbeat
	c.expectError(join, nil)
	c.expectError(describe, nil)
	for i := range 16 << 20 / (64 * 249) {
		join.MemberID = fmt.Sprint(i)
		c.expectError(join, nil)
	}
	c.expectError(describe, kerr.InvalidRequest)
}

func TestShareGroups_NeedGrantsOnTheirTopics(t *testing.T) {
	b := startBroker(t, withUsers())
	root, admin, c := b.dial().logIn("root"), b.dial().logIn("admin"), b.dial().logIn("consumer")
	root.create("orders", 1)
	secret := ask[*kmsg.CreateTopicsResponse](root, createRequest("secret", 1)).Topics[0].TopicID
	c.expectError(shareJoinRequest("orders", "secret"), kerr.TopicAuthorizationFailed)
	c.expectError(shareFetchRequest("m", 0, secret), kerr.TopicAuthorizationFailed)
	admin.expectError(groupConfigRequest("billing"), kerr.GroupAuthorizationFailed) // it has no topic yet
	c.expectError(shareJoinRequest("orders"), nil)
	root.expectError(shareJoinRequest("orders"), kerr.GroupAuthorizationFailed) // the member id is taken
	admin.expectError(groupConfigRequest("billing"), nil)
	deletion := &kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}
	c.expectError(deletion, kerr.GroupAuthorizationFailed)
	admin.expectError(deletion, kerr.NonEmptyGroup)
}

func TestShareGroups_KeepOutUsersOfOtherTopics(t *testing.T) {
	b := startBroker(t, Options{Access: access.New(access.Options{
		Logger: slog.New(slog.DiscardHandler), Rules: rules(map[string]string{
			"owner":    `"consume":["orders"],"admin":["orders"],"groups":["*"]`,
			"intruder": `"consume":["own"],"admin":["own"],"groups":["*"]`,
		}),
	})})
	owner, intruder := b.dial().logIn("owner"), b.dial().logIn("intruder")
	owner.create("orders", 1)
	own := ask[*kmsg.CreateTopicsResponse](intruder, createRequest("own", 1)).Topics[0].TopicID
	for _, epoch := range []int32{0, -1} { // with and without a member
		beat, join := shareJoinRequest("orders"), shareJoinRequest("own")
		beat.MemberEpoch, join.MemberID = epoch, "other"
		owner.expectError(beat, nil)
		intruder.expectError(join, kerr.GroupAuthorizationFailed)
		intruder.expectError(shareFetchRequest("other", 0, own), kerr.TopicAuthorizationFailed)
	}
	intruder.expectError(&kmsg.AlterShareGroupOffsetsRequest{
		GroupID: "billing", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: "own"}},
	}, kerr.GroupAuthorizationFailed)
	owner.expectError(&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{"billing"}}, nil)
	owner.expectError(&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}, nil)
}

func TestShareGroups_RefuseTooManyGroupsWithAReason(t *testing.T) {
	c, offsets := startBroker(t, Options{}).dial(), kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	describe := &kmsg.ShareGroupDescribeRequest{Version: 1}
	for i := range 1025 {
		name := fmt.Sprint("g", i)
		describe.GroupIDs = append(describe.GroupIDs, name)
		offsets.Groups = append(offsets.Groups, kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: name})
	}
	c.expectError(offsets, kerr.InvalidRequest)
	described := ask[*kmsg.ShareGroupDescribeResponse](c, describe).Groups
	if described[1023].ErrorCode != kerr.GroupIDNotFound.Code || described[1024].ErrorCode != kerr.InvalidRequest.Code {
		t.Errorf("the last two groups are %+v", described[1023:])
	}
}

func TestShareGroups_AreNotEmptyUntilMembersCouldHaveReturned(t *testing.T) {
	b := startBroker(t, Options{})
	c, deletion := b.dial(), &kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}
	setTimeout := func(ms string) {
		req := editRequest("billing", kmsg.IncrementalAlterConfigOpSet, "share.session.timeout.ms", ms)
		req.Resources[0].ResourceType = kmsg.ConfigResourceTypeGroupConfig
		c.expectError(req, nil)
	}
	setTimeout("3600000")
	c.expectError(shareJoinRequest("orders"), nil)
	b.distort.Store(new(func(v *engine.View) { v.Epoch++ }))
	c.expectError(deletion, kerr.NonEmptyGroup)
	setTimeout("1001")
	await.Equal(t, "the deletion's error code", 0, func() int16 {
		return ask[*kmsg.DeleteGroupsResponse](c, deletion).Groups[0].ErrorCode
	})
}

func TestShareSessions_EndWithTheTerm(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.expectError(shareJoinRequest("orders"), nil)
	c.expectError(shareFetchRequest("m", 0), nil)
	b.distort.Store(new(func(v *engine.View) { v.Writable = false }))
	c.expectError(shareFetchRequest("m", 1), kerr.ShareSessionNotFound)
	c.expectError(shareFetchRequest("m", 0, [16]byte{1}), kerr.NotLeaderForPartition)
	c.expectError(shareJoinRequest("orders"), kerr.NotCoordinator)
	b.distort.Store(nil)
	c.expectError(shareFetchRequest("m", 1), kerr.ShareSessionNotFound)
	beat := shareJoinRequest()
	beat.MemberEpoch = 1
	c.expectError(beat, kerr.UnknownMemberID)
}

func TestShareGroups_OnlyTheConsoleToolsQueueExpires(t *testing.T) {
	b := startBroker(t, Options{})
	c, join := b.dial(), shareJoinRequest("orders")
	c.create("orders", 1)
	for group, expiry := range map[string]time.Duration{"billing": 0, "console-share-consumer": time.Hour} {
		join.GroupID = group
		c.expectError(join, nil)
		s := must(b.engine.Stats(t.Context(), coord.Query{Groups: true, Group: group})).Coord.Groups[0].Settings
		if !s.Shared || !s.StartLatest || s.MaxAttempts != 5 || s.IdleExpiry != expiry {
			t.Errorf("%s has the settings %+v", group, s)
		}
	}
}
