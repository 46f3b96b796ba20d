package kafka

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestCreateTopics_Refusals(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", -1)
	dry := createRequest("dry", 1)
	dry.ValidateOnly = true
	for req, code := range map[*kmsg.CreateTopicsRequest]int16{
		dry:                        0,
		createRequest("t", 4):      api.ErrTopicAlreadyExists,
		createRequest("a..b", 1):   api.ErrInvalidTopic,
		createRequest("größe", 1):  api.ErrInvalidTopic,
		createRequest("$dlq.g", 1): api.ErrInvalidTopic,
		createRequest(strings.Repeat("n", 250), 1):      api.ErrInvalidTopic,
		createRequest("n", 0):                           api.ErrInvalidPartitions,
		createRequest("n", 1<<16+1):                     api.ErrInvalidPartitions,
		createRequest("n", 1, "retention", "1"):         api.ErrInvalidConfig,
		createRequest("n", 1, retentionMsConfig, "1h"):  api.ErrInvalidConfig,
		createRequest("n", 1, cleanupPolicyConfig, "x"): api.ErrInvalidConfig,
		createRequest("n", 1, "flush.ms", "1\n2"):       api.ErrInvalidConfig,
	} {
		if got := ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]; got.ErrorCode != code || (got.Configs == nil && code == 0) {
			t.Errorf("%+v: error %d, want %d", req.Topics[0], got.ErrorCode, code)
		}
	}
	if all := ask[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{}).Topics; len(all) != 1 || len(all[0].Partitions) != 4 {
		t.Errorf("topics: %+v", all)
	}
}

func TestTopicIDs_AreStableAndNeverReused(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	id := ask[*kmsg.CreateTopicsResponse](c, createRequest("t", 1)).Topics[0].TopicID
	c.store("t", encode("none", values("a")))
	b.restart()
	c = b.dial()
	byID := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: id}}}
	if got := ask[*kmsg.MetadataResponse](c, byID).Topics[0]; got.ErrorCode != 0 || *got.Topic != "t" {
		t.Errorf("after a restart: %+v", got)
	}
	if dirs := ask[*kmsg.DescribeLogDirsResponse](c, &kmsg.DescribeLogDirsRequest{}).Dirs; dirs[0].Topics[0].Partitions[0].Size == 0 {
		t.Errorf("DescribeLogDirs: %+v", dirs)
	}
	if got := ask[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}}); got.Topics[0].ErrorCode != 0 {
		t.Errorf("deleting by id: %+v", got)
	}
	if got := ask[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}}); got.Topics[0].ErrorCode != api.ErrUnknownTopicOrPartition {
		t.Errorf("deleting again: %+v", got)
	}
	c.create("t", 1)
	if code := ask[*kmsg.MetadataResponse](c, byID).Topics[0].ErrorCode; code != api.ErrUnknownTopicID || c.offset("t", latestOffsetQuery).Offset != 0 {
		t.Errorf("the old id has error %d, or the new topic is not empty", code)
	}
}

func TestMetadata_CreatesTopicsOnlyIfBothSidesAllowIt(t *testing.T) {
	for name, setting := range map[string]bool{"on": true, "off": false} {
		t.Run(name, func(t *testing.T) {
			c := startBroker(t, Options{AutoCreate: setting}).dial()
			for _, allow := range []bool{false, true} {
				req := metadataRequest("t")
				req.AllowAutoTopicCreation = allow
				if got := ask[*kmsg.MetadataResponse](c, req).Topics[0]; (got.ErrorCode == 0 && len(got.Partitions) == 4) != (setting && allow) {
					t.Errorf("request allows it: %v, %+v", allow, got)
				}
			}
		})
	}
}

func describeRequest(topic string) *kmsg.DescribeConfigsRequest {
	return &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}}}
}

func editRequest(topic string, op kmsg.IncrementalAlterConfigOp, name, value string) *kmsg.IncrementalAlterConfigsRequest {
	return &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Op: op, Value: &value}},
	}}}
}

func replaceRequest(topic, name, value string) *kmsg.AlterConfigsRequest {
	return &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}
}

func TestConfigs_MapToRetentionAndAreReportedBack(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	const set, remove = kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete
	for i, step := range []struct {
		req       kmsg.Request
		reported  string
		retention metadata.Retention
	}{
		{createRequest("t", 1, retentionMsConfig, "60000", "segment.ms", "5"), "retention.ms=60000 segment.ms=5", metadata.Retention{Ms: 60000}},
		{editRequest("t", set, cleanupPolicyConfig, "compact"), "cleanup.policy=compact retention.ms=60000 segment.ms=5", metadata.Retention{Ms: 60000}},
		{editRequest("t", kmsg.IncrementalAlterConfigOpAppend, cleanupPolicyConfig, "delete"), "cleanup.policy=compact,delete retention.ms=60000 segment.ms=5", metadata.Retention{Ms: 60000}},
		{replaceRequest("t", retentionBytesConfig, "5000"), "retention.bytes=5000", metadata.Retention{Bytes: 5000}},
		{editRequest("t", set, retentionMsConfig, "0"), "retention.bytes=5000 retention.ms=1000", metadata.Retention{Ms: 1000, Bytes: 5000}},
		{editRequest("t", set, retentionMsConfig, "-7"), "retention.bytes=5000 retention.ms=1000", metadata.Retention{Ms: 1000, Bytes: 5000}},
		{editRequest("t", set, retentionMsConfig, "9223372036854775807"), "retention.bytes=5000 retention.ms=9223372036854775807", metadata.Retention{Bytes: 5000}},
		{editRequest("t", remove, retentionBytesConfig, ""), "retention.ms=9223372036854775807", metadata.Retention{}},
	} {
		c.receiveAfter(step.req)
		var reported []string
		for _, e := range ask[*kmsg.DescribeConfigsResponse](c, describeRequest("t")).Resources[0].Configs {
			if e.Source == kmsg.ConfigSourceDynamicTopicConfig {
				reported = append(reported, e.Name+"="+*e.Value)
			}
		}
		topic, _ := b.View().Registry.ByName("t")
		if got := strings.Join(reported, " "); got != step.reported || topic.Settings.Retention != step.retention || topic.Settings.KeyLimit() != 65535 {
			t.Fatalf("step %d: reported %q with the settings %+v", i, got, topic.Settings)
		}
	}
}
