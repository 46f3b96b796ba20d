package kafka

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func reassignRequest(replicas ...int32) *kmsg.AlterPartitionAssignmentsRequest {
	return &kmsg.AlterPartitionAssignmentsRequest{Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic: "orders", Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}},
	}}}
}

// populate gives every list in a request one entry.
func populate(v reflect.Value) {
	switch v.Kind() { //nolint:exhaustive // the others have no lists
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		populate(v.Index(0))
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				populate(v.Field(i))
			}
		}
	}
}

func TestRequests_ThatAreNotServedGetAnErrorOnAnOpenConnection(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	for key := range int16(kmsg.MaxKey + 1) {
		for version := int16(0); kmsg.RequestForKey(key) != nil; version++ {
			r, known := b.kafka.routeOf(requestHeader{key: key, version: version})
			if !known || kmsg.Key(key) == kmsg.ApiVersions {
				break
			} else if !r.unsupported || (kmsg.Key(key) == kmsg.ControlledShutdown && version == 0) { // it has another header
				continue
			}
			req := kmsg.RequestForKey(key)
			populate(reflect.ValueOf(req).Elem())
			req.SetVersion(version)
			if produce, ok := req.(*kmsg.ProduceRequest); ok {
				produce.Acks = -1
			}
			if codes := c.codes(req); !slices.Contains(codes, api.ErrUnsupportedVersion) {
				t.Errorf("%s v%d: error codes %v", kmsg.NameForKey(key), version, codes)
			}
		}
	}
}

func TestRequests_OverALimitGetAnErrorForEachEntry(t *testing.T) {
	f := startFollower(t, Options{})
	req := &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: slices.Repeat([]string{"t"}, maxAdminEntries+1)}
	for _, c := range []*testConn{f.dial(), f.leader.dial()} {
		topics := ask[*kmsg.DeleteTopicsResponse](c, req).Topics
		if last := topics[maxAdminEntries]; *last.Topic != "t" || last.ErrorCode != api.ErrInvalidRequest ||
			last.ErrorMessage == nil {
			t.Errorf("the last topic is %+v", last)
		}
	}
}

// Terraform's provider deletes a topic whose replication factor differs, unless both requests are advertised.
func TestReassignments_AreAdvertisedAndChangeNothing(t *testing.T) {
	c := startFollower(t, Options{}).dial()
	keys := ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{}).ApiKeys
	for _, key := range []kmsg.Key{kmsg.AlterPartitionAssignments, kmsg.ListPartitionReassignments} {
		if !slices.ContainsFunc(keys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == int16(key) }) {
			t.Errorf("%s is not advertised", key.Name())
		}
	}
}

func TestReassignments_SucceedOnlyForAllNodes(t *testing.T) {
	b := startFollower(t, Options{}).leader
	c := b.dial()
	c.expect(reassignRequest(0, 1, 2), kerr.UnknownTopicOrPartition)
	c.create("orders", 1)
	c.expect(reassignRequest(2, 1, 0))
	c.expect(reassignRequest(0, 1), kerr.InvalidReplicationFactor)
	c.expect(reassignRequest(0, 1, 7), kerr.InvalidReplicaAssignment)
	c.expect(reassignRequest(), kerr.NoReassignmentInProgress)

	elect := &kmsg.ElectLeadersRequest{
		Topics: []kmsg.ElectLeadersRequestTopic{{Topic: "orders", Partitions: []int32{0}}},
	}
	c.expect(elect, kerr.ElectionNotNeeded)
	b.distort.Store(new(func(v *engine.View) { v.Leader = 1 }))
	c.expect(elect, kerr.PolicyViolation)
	c.expect(&kmsg.ElectLeadersRequest{}, kerr.PolicyViolation)
}

func TestUsers_AreDescribedFromTheAuthFileAndNotChanged(t *testing.T) {
	file := fmt.Sprintf(`{"users":[{"name":"root","token_digests":["%x"],"admin":["*"]},
		{"name":"shop","scram":[%q],"publish":["*"],"publish_bytes_per_second":100000}]}`,
		sha256.Sum256([]byte("root")), must(access.HashPassword(access.SCRAMSHA512, "password")))
	users := access.New(access.Options{Logger: slog.New(slog.DiscardHandler), Rules: must(access.Parse([]byte(file)))})
	c := startBroker(t, Options{Access: users}).dial().logIn("root")

	type filter = kmsg.DescribeClientQuotasRequestComponent
	for want, filters := range map[string][][]filter{
		"shop producer_byte_rate 100000": {
			nil, {{EntityType: "user", Match: new("shop")}}, {{EntityType: "user", MatchType: kmsg.QuotasMatchTypeAny}},
		},
		"": {
			{{EntityType: "user", Match: new("root")}}, {{EntityType: "client-id", MatchType: kmsg.QuotasMatchTypeAny}},
		},
	} {
		for _, f := range filters {
			got, req := "", &kmsg.DescribeClientQuotasRequest{Components: f}
			for _, e := range ask[*kmsg.DescribeClientQuotasResponse](c, req).Entries {
				got += fmt.Sprintf("%s %s %.0f", *e.Entity[0].Name, e.Values[0].Key, e.Values[0].Value)
			}
			if got != want {
				t.Errorf("%+v selects %q, want %q", f, got, want)
			}
		}
	}
	describe := &kmsg.DescribeUserSCRAMCredentialsRequest{}
	results := ask[*kmsg.DescribeUserSCRAMCredentialsResponse](c, describe).Results
	if len(results) != 1 || results[0].User != "shop" || results[0].CredentialInfos[0].Mechanism != 2 ||
		results[0].CredentialInfos[0].Iterations != 4096 {
		t.Errorf("the credentials are %+v", results)
	}
	describe.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "root"}}
	c.expect(describe, kerr.ResourceNotFound)

	for req, want := range map[kmsg.Request]error{
		&kmsg.CreateACLsRequest{}: kerr.SecurityDisabled, &kmsg.DeleteACLsRequest{}: kerr.SecurityDisabled,
		&kmsg.AlterClientQuotasRequest{}:         kerr.PolicyViolation,
		&kmsg.AlterUserSCRAMCredentialsRequest{}: kerr.PolicyViolation,
	} {
		populate(reflect.ValueOf(req).Elem())
		c.expect(req, want)
	}
}
