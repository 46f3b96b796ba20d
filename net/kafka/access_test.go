package kafka

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// grants has the users of the tests. A user's token is its name.
var grants = map[string]string{
	"root":     `"publish":["*"],"consume":["*"],"admin":["*"]`,
	"producer": `"publish":["orders*"],"groups":["*"]`,
	"consumer": `"consume":["orders*"],"groups":["billing"]`,
	"outsider": `"consume":["orders*"],"groups":["other"]`,
	"admin":    `"admin":["orders*"]`,
	"stranger": `"publish":["other"],"consume":["other"],"admin":["other"],"groups":["other"]`,
}

func rules(grants map[string]string) *access.Rules {
	var users []string
	for name, text := range grants {
		users = append(users, fmt.Sprintf(`{"name":%q,"token_digests":["%x"],%s}`, name, sha256.Sum256([]byte(name)), text))
	}
	return must(access.Parse([]byte(`{"users":[` + strings.Join(users, ",") + `]}`)))
}

func withUsers() Options {
	return Options{Access: access.New(access.Options{Logger: slog.New(slog.DiscardHandler), Rules: rules(grants)})}
}

func (c *testConn) logIn(token string) *testConn {
	c.t.Helper()
	if code := c.tryLogIn(token); code != 0 {
		c.t.Fatalf("login: error %d", code)
	}
	return c
}

func (c *testConn) tryLogIn(token string) int16 {
	c.t.Helper()
	c.receiveAfter(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: saslPlain})
	return ask[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("\x00anybody\x00" + token)}).ErrorCode
}

// operation is a request about the topic orders, or the group billing, and the users besides root who may make it.
type operation struct {
	req     kmsg.Request
	allowed string
}

func (op operation) allows(user string) bool {
	return user == "root" || slices.Contains(strings.Fields(op.allowed), user)
}

const (
	anyGrant  = "producer consumer outsider admin"
	everybody = anyGrant + " stranger"
)

// operations must have a row for every served key but the three of the login, which login_test.go covers.
var operations = []operation{
	{produceRequest("orders", 0, encode("none", values("a"))), "producer"},
	{fetchRequest("orders", 0), "consumer outsider"},
	{offsetRequest("orders", latestOffsetQuery), anyGrant},
	{&kmsg.OffsetForLeaderEpochRequest{Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
		Topic: "orders", Partitions: make([]kmsg.OffsetForLeaderEpochRequestTopicPartition, 1),
	}}}, anyGrant},
	{metadataRequest("orders"), anyGrant},
	{describeRequest("orders"), anyGrant},
	{createRequest("orders.new", 1), "admin"},
	{&kmsg.DeleteTopicsRequest{TopicNames: []string{"orders.new"}}, "admin"},
	{replaceRequest("orders", retentionMsConfig, "-1"), "admin"},
	{editRequest("orders", kmsg.IncrementalAlterConfigOpSet, retentionMsConfig, "-1"), "admin"},
	{&kmsg.JoinGroupRequest{Group: "billing"}, "consumer"},
	{&kmsg.SyncGroupRequest{Group: "billing"}, "consumer"},
	{&kmsg.HeartbeatRequest{Group: "billing"}, "consumer"},
	{&kmsg.LeaveGroupRequest{Group: "billing"}, "consumer"},
	{&kmsg.ConsumerGroupHeartbeatRequest{Group: "billing", MemberID: "m", MemberEpoch: 1}, "consumer"},
	{commitRequest("billing", "orders"), "consumer admin"},
	{&kmsg.OffsetFetchRequest{Version: 1, Group: "billing", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}}, "consumer admin"},
	{&kmsg.OffsetFetchRequest{Version: 8, Groups: []kmsg.OffsetFetchRequestGroup{{Group: "billing"}}}, "consumer admin"},
	{&kmsg.DescribeGroupsRequest{Groups: []string{"billing"}}, "consumer admin"},
	{&kmsg.OffsetFetchRequest{Version: 9, Groups: []kmsg.OffsetFetchRequestGroup{{Group: "billing"}}}, "consumer admin"},
	{&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"billing"}}, "consumer admin"},
	{shareJoinRequest("orders"), "consumer"}, // see also TestShareGroups_NeedGrantsOnTheirTopics
	{shareFetchRequest("m", 0), "consumer"},
	{&kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: new("billing"), MemberID: new("m")}, "consumer"},
	{&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{"billing"}}, "consumer"}, // it has no queues
	{&kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
		GroupID: "billing",
		Topics:  []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "orders", Partitions: []int32{0}}},
	}}}, "consumer admin"},
	{&kmsg.AlterShareGroupOffsetsRequest{
		GroupID: "billing", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: "orders"}},
	}, "admin"},
	{&kmsg.DeleteShareGroupOffsetsRequest{
		GroupID: "billing", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "orders"}},
	}, "admin"},
	{&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "billing",
	}}}, "consumer admin"},
	{groupConfigRequest("billing"), "admin"},
	{&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}}, "admin"},
	{&kmsg.OffsetDeleteRequest{Group: "billing", Topics: []kmsg.OffsetDeleteRequestTopic{{
		Topic: "orders", Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, 1),
	}}}, "admin"},
	{initRequest("billing", 0), "producer"},
	{(&transactor{id: "billing"}).add("orders"), "producer"},
	{(&transactor{id: "billing"}).end(true), "producer"},
	{(&transactor{id: "billing"}).addOffsets(), ""}, // these two need the grants of producer and consumer
	{(&transactor{id: "billing"}).stage(0), ""},
	{(&transactor{id: "billing"}).abortMarker(), ""},
	{&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"billing"}}, "producer"},
	{describeProducersRequest(), anyGrant},
	{&kmsg.ListTransactionsRequest{}, everybody}, // filtered, see TestTransactions_AnIDBelongsToItsFirstUser

	{&kmsg.ListGroupsRequest{}, everybody},      // filtered, see TestGroups_RightsCoverEveryTopicOfAGroup
	{&kmsg.DescribeLogDirsRequest{}, everybody}, // filtered, see TestAccess_ListsShowOnlyGrantedTopics
	{&kmsg.InitProducerIDRequest{}, everybody},
	{&kmsg.FindCoordinatorRequest{CoordinatorKey: "billing"}, everybody},
	{&kmsg.DescribeClusterRequest{}, everybody},
	{&kmsg.ListPartitionReassignmentsRequest{}, everybody},
	{&kmsg.DescribeACLsRequest{}, everybody},
	{&kmsg.CreateACLsRequest{}, everybody}, // these four are always refused
	{&kmsg.DeleteACLsRequest{}, everybody},
	{&kmsg.AlterClientQuotasRequest{}, everybody},
	{&kmsg.AlterUserSCRAMCredentialsRequest{}, everybody},
	{&kmsg.DescribeClientQuotasRequest{}, ""},
	{&kmsg.DescribeUserSCRAMCredentialsRequest{}, ""},
	{reassignRequest(0), ""},
	{&kmsg.ElectLeadersRequest{Version: 2}, ""},
	{&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "orders", Count: 9}}}, "admin"},
	{&kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: "orders", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1),
	}}}, "admin"},
}

// errorCodes returns every ErrorCode in a response.
func errorCodes(v reflect.Value) (codes []int16) {
	switch v = reflect.Indirect(v); {
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		for i := range v.Len() {
			codes = append(codes, errorCodes(v.Index(i))...)
		}
	case v.Kind() == reflect.Struct:
		if f := v.FieldByName("ErrorCode"); f.IsValid() {
			codes = append(codes, int16(f.Int()))
		}
		for i := range v.NumField() {
			codes = append(codes, errorCodes(v.Field(i))...)
		}
	}
	return codes
}

func denied(resp kmsg.Response) bool {
	return slices.ContainsFunc(errorCodes(reflect.ValueOf(resp)), func(code int16) bool {
		return (code >= api.ErrTopicAuthorizationFailed && code <= api.ErrClusterAuthorizationFailed) ||
			code == api.ErrTransactionalIDAuthorizationFailed
	})
}

func TestAccess_EveryServedKeyAgainstEveryGrant(t *testing.T) {
	b := startBroker(t, withUsers())
	b.dial().logIn("root").create("orders", 1)
	for _, served := range ask[*kmsg.ApiVersionsResponse](b.dial(), &kmsg.ApiVersionsRequest{}).ApiKeys {
		key := kmsg.Key(served.ApiKey)
		login := key == kmsg.ApiVersions || key == kmsg.SASLHandshake || key == kmsg.SASLAuthenticate
		if !login && !slices.ContainsFunc(operations, func(op operation) bool { return op.req.Key() == served.ApiKey }) {
			t.Errorf("%s is served but has no row in operations", key.Name())
		}
	}
	for _, op := range operations {
		c := b.dial()
		c.send(op.req)
		c.expectClosed(kmsg.NameForKey(op.req.Key()) + " before login")
	}
	for _, user := range slices.Sorted(maps.Keys(grants)) {
		c := b.dial().logIn(user)
		for _, op := range operations {
			allowed := op.allows(user)
			if resp := c.receiveAfter(op.req); denied(resp) == allowed {
				t.Errorf("%s by %s: allowed should be %v: %+v", kmsg.NameForKey(op.req.Key()), user, allowed, resp)
			}
		}
	}
	if end := b.dial().logIn("root").offset("orders", latestOffsetQuery).Offset; end != 2 {
		t.Errorf("%d messages were stored, but only root and producer may publish", end)
	}
}

// referred reports whether a response sends the client to another node.
func referred(resp kmsg.Response) bool {
	return slices.ContainsFunc(errorCodes(reflect.ValueOf(resp)), func(code int16) bool {
		return code == api.ErrNotCoordinator || code == api.ErrNotLeaderOrFollower ||
			code == kerr.ShareSessionNotFound.Code
	})
}

// A follower may answer a request, forward it or refer the client to the leader. The same grants decide each way.
func TestAccess_EveryGrantWithTLSThroughAFollower(t *testing.T) {
	o, config := optionalTLS(t)
	o.Access, o.TLSOptional = withUsers().Access, false
	f := startFollower(t, o)
	dial := func(b *testBroker, user string) *testConn {
		c := b.dial()
		c.Conn = tls.Client(c.Conn, config)
		return c.logIn(user)
	}
	dial(f.testBroker, "root").create("orders", 1)
	for _, user := range slices.Sorted(maps.Keys(grants)) {
		follower, leader := dial(f.testBroker, user), dial(f.leader, user)
		for _, op := range operations {
			resp := follower.receiveAfter(op.req)
			if referred(resp) {
				resp = leader.receiveAfter(op.req)
			}
			if allowed := op.allows(user); denied(resp) == allowed {
				t.Errorf("%s by %s: allowed should be %v: %+v", kmsg.NameForKey(op.req.Key()), user, allowed, resp)
			}
		}
	}
}

func TestAccess_ListsShowOnlyGrantedTopics(t *testing.T) {
	o := withUsers()
	o.AutoCreate = true
	b := startBroker(t, o)
	root, c := b.dial().logIn("root"), b.dial().logIn("producer")
	root.create("orders", 1)
	secret := ask[*kmsg.CreateTopicsResponse](root, createRequest("secret", 1)).Topics[0].TopicID
	if topics := ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 1}).Topics; len(topics) != 1 || *topics[0].Topic != "orders" {
		t.Errorf("Metadata lists %+v", topics)
	}
	if topics := ask[*kmsg.DescribeLogDirsResponse](c, &kmsg.DescribeLogDirsRequest{}).Dirs[0].Topics; len(topics) != 1 || topics[0].Topic != "orders" {
		t.Errorf("DescribeLogDirs lists %+v", topics)
	}
	req := &kmsg.MetadataRequest{Version: 12, AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{
		{Topic: new("secret")}, {Topic: new("missing")}, {TopicID: secret}, {Topic: new("orders.auto")},
	}}
	want := []int16{api.ErrTopicAuthorizationFailed, api.ErrTopicAuthorizationFailed, api.ErrUnknownTopicID, api.ErrUnknownTopicOrPartition}
	if got := errorCodes(reflect.ValueOf(ask[*kmsg.MetadataResponse](c, req).Topics)); !slices.Equal(got, want) {
		t.Errorf("errors %v, want %v", got, want)
	}
}

func TestAccess_ReloadAppliesToOpenConnections(t *testing.T) {
	b := startBroker(t, withUsers())
	root, idle, waiting := b.dial().logIn("root"), b.dial().logIn("producer"), b.dial().logIn("consumer")
	root.create("orders", 1)
	req := fetchRequest("orders", 0)
	req.MaxWaitMillis = 50_000
	waiting.send(req)
	root.offset("orders", latestOffsetQuery) // gives the Fetch time to start waiting
	b.opts.Access.Update(rules(map[string]string{"root": grants["root"], "consumer": grants["stranger"]}))
	idle.expectClosed("a removed token")
	root.store("orders", encode("none", values("a")))
	if p := waiting.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]; len(p.RecordBatches) > 0 {
		t.Error("a waiting Fetch got a message after its grant was withdrawn")
	}
}
