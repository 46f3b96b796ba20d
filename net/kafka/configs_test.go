package kafka

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func (c *testConn) config(topic, name string) string {
	c.t.Helper()
	for _, e := range ask[*kmsg.DescribeConfigsResponse](c, describeRequest(topic)).Resources[0].Configs {
		if e.Name == name {
			return *e.Value
		}
	}
	return ""
}

func (c *testConn) setConfig(topic, name, value string) {
	c.t.Helper()
	req := editRequest(topic, kmsg.IncrementalAlterConfigOpSet, name, value)
	if r := ask[*kmsg.IncrementalAlterConfigsResponse](c, req).Resources[0]; r.ErrorCode != 0 {
		c.t.Fatalf("setting %s: error %d", name, r.ErrorCode)
	}
}

func TestRetention_IsDormantWhileThePolicyIsCompact(t *testing.T) {
	b := startBroker(t, Options{})
	c, native := b.dial(), b.client()
	c.create("compacted", 1, cleanupPolicyConfig, "compact")
	c.create("witness", 1)
	// Retention visits topics in order, so it has passed the first one when it has trimmed the second.
	for _, topic := range []string{"compacted", "witness"} {
		for i := range 8 {
			c.store(topic, encode("none", []message{{time: 1000, key: []byte{byte(i)}, value: make([]byte, 200<<10)}}))
		}
		if err := native.UpdateTopic(b.ctx(), topic, []byte(`{"retention_bytes":1,"retention_ms":1000}`)); err != nil {
			t.Fatal(err)
		}
	}
	awaitTrim := func(topic string) {
		await.True(t, "the topic is trimmed", func() bool { return c.offset(topic, earliestOffsetQuery).Offset >= 8 })
	}
	awaitTrim("witness")
	if first := c.offset("compacted", earliestOffsetQuery).Offset; first != 0 {
		t.Fatalf("a compacted topic begins at offset %d", first)
	}
	c.setConfig("compacted", "segment.ms", "5")
	b.restart()
	c = b.dial()
	settings := must(b.client().TopicSettings(b.ctx(), "compacted"))
	if !bytes.Contains(settings, []byte(`"retention_ms":1000`)) || c.config("compacted", retentionMsConfig) != "1000" {
		t.Fatalf("after a change of another config, the settings are %s", settings)
	}
	c.receiveAfter(editRequest("compacted", kmsg.IncrementalAlterConfigOpDelete, cleanupPolicyConfig, ""))
	awaitTrim("compacted")
}

func TestConfigs_ValuesAreCheckedAsByKafka(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	for code, cases := range map[int16][]string{
		0: {
			"cleanup.policy=", "cleanup.policy=compact , delete", "preallocate=TRUE", "retention.bytes=-5", "segment.ms=x=segment.ms=2",
			"min.cleanable.dirty.ratio=1e-1", "leader.replication.throttled.replicas=0:1, 1:2", "compression.gzip.level=-1",
			"message.format.version=3.0-IV1", "max.message.bytes=16777088", "remote.storage.enable=false",
		},
		api.ErrInvalidConfig: {
			"min.insync.replicas=banana", "min.insync.replicas=0", "max.message.bytes=16777089", "cleanup.policy=compact delete",
			"cleanup.policy=compact,", "preallocate=1", "retention.ms=", "segment.bytes=1000", "segment.index.bytes=2147483648",
			"compression.gzip.level=0", "compression.type=GZIP", "message.timestamp.type=now", "min.cleanable.dirty.ratio=2",
			"leader.replication.throttled.replicas=*,0:1", "min.compaction.lag.ms=10=max.compaction.lag.ms=5",
			"remote.storage.enable=true",
		},
	} {
		for _, text := range cases {
			req := createRequest("t", 1, strings.Split(text, "=")...)
			req.ValidateOnly = true
			if got := ask[*kmsg.CreateTopicsResponse](c, req).Topics[0].ErrorCode; got != code {
				t.Errorf("%s: error %d, want %d", text, got, code)
			}
		}
	}
}

func TestCreateTopics_ReportsTheReplicasThatATopicReallyHas(t *testing.T) {
	c := startBroker(t, Options{AllowFewerReplicas: true}).dial()
	req := createRequest("t", 1, "min.insync.replicas", "2")
	req.Topics[0].ReplicationFactor = 3
	created := ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]
	if got := c.config("t", "min.insync.replicas"); created.ErrorCode != 0 || created.ReplicationFactor != 1 || got != "1" {
		t.Errorf("min.insync.replicas is %s after %+v", got, created)
	}
}

func TestAdminRequests_RefuseWhatTheyNameTwice(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 1)
	const invalid = api.ErrInvalidRequest
	create := createRequest("a", 1)
	create.Topics = append(create.Topics, createRequest("b", 1).Topics[0], create.Topics[0])
	topicTwice, configTwice := replaceRequest("t", "flush.ms", "1"), editRequest("t", 0, "flush.ms", "1")
	topicTwice.Resources = slices.Repeat(topicTwice.Resources, 2)
	configTwice.Resources[0].Configs = slices.Repeat(configTwice.Resources[0].Configs, 2)
	assigned := createRequest("c", -1)
	assigned.Topics[0].ReplicationFactor = -1
	assigned.Topics[0].ReplicaAssignment = slices.Repeat([]kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{0}}}, 2)
	for req, want := range map[kmsg.Request][]int16{
		create: {invalid, 0}, topicTwice: {invalid, invalid}, configTwice: {invalid}, assigned: {errInvalidReplicaAssignment},
		&kmsg.DeleteTopicsRequest{TopicNames: []string{"t", "t"}}: {invalid},
	} {
		if got := c.codes(req); !slices.Equal(got, want) {
			t.Errorf("%s: errors %v, want %v", kmsg.NameForKey(req.Key()), got, want)
		}
	}
	if c.config("t", "flush.ms") != "" || c.config("t", cleanupPolicyConfig) == "" || c.config("a", cleanupPolicyConfig) != "" {
		t.Error("a refused request had an effect")
	}
}

func (c *testConn) codes(req kmsg.Request) []int16 {
	c.t.Helper()
	return errorCodes(reflect.ValueOf(ask[kmsg.Response](c, req)))
}

func TestMetadata_ReportsTheCallersOperations(t *testing.T) {
	b := startBroker(t, withUsers())
	b.dial().logIn("root").create("orders", 1)
	// Apache Kafka reports root's figures to a user who may do everything.
	for user, want := range map[string][2]int32{"root": {3576, 8096}, "producer": {1296, 5376}, "consumer": {1288, 5376}} {
		c := b.dial().logIn(user)
		m := ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{
			Version: 10, IncludeClusterAuthorizedOperations: true, IncludeTopicAuthorizedOperations: true,
		})
		cluster := ask[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: true})
		if got := [2]int32{m.Topics[0].AuthorizedOperations, m.AuthorizedOperations}; got != want || cluster.ClusterAuthorizedOperations != want[1] {
			t.Errorf("%s: operations %v, want %v", user, got, want)
		}
	}
}
