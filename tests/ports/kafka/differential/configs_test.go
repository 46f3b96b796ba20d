//go:build interop

package differential

import (
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// topicConfig has values that Kafka takes and values that it refuses.
type topicConfig struct {
	name           string
	valid, invalid []string
}

var topicConfigs = []topicConfig{
	{"retention.ms", []string{"-1", "60000", " 86400000 ", "9223372036854775807"}, []string{"-2", "1h", ""}},
	{"retention.bytes", []string{"-1", "1073741824"}, []string{"1GB", "1.5"}},
	{"max.message.bytes", []string{"0", "1000", "2000000", "8000000"}, []string{"-1", "big", "3000000000"}},
	{"cleanup.policy", []string{"delete", "compact", "compact,delete", "delete, compact"}, []string{"Compact"}},
	{"message.timestamp.type", []string{"CreateTime", "LogAppendTime"}, []string{"createtime", ""}},
	{"min.insync.replicas", []string{"1", "2"}, []string{"0", "banana"}},
	{"compression.type", []string{"producer", "zstd", "uncompressed"}, []string{"none", "brotli"}},
	{"compression.gzip.level", []string{"-1", "9"}, []string{"0", "10"}},
	{"segment.bytes", []string{"1048576", "52428800"}, []string{"10", "3000000000"}},
	{"segment.ms", []string{"600000"}, []string{"0", "soon"}},
	{"delete.retention.ms", []string{"0", "86400000"}, []string{"-1"}},
	{"min.compaction.lag.ms", []string{"0", "1000"}, []string{"-1"}},
	{"max.compaction.lag.ms", []string{"60000"}, []string{"0"}},
	{"min.cleanable.dirty.ratio", []string{"0.01", "0.5"}, []string{"1.5", "half"}},
	{"flush.messages", []string{"1", "1000"}, []string{"0"}},
	{"preallocate", []string{"false"}, []string{"no"}},
	{"unclean.leader.election.enable", []string{"false", "FALSE"}, []string{"1"}},
}

type setting struct {
	name  string
	value *string
}

// someSettings returns valid settings, of which the last may be replaced by a mistake.
func (r *run) someSettings() (list []setting, situation string) {
	chosen := some(r, 3, topicConfigs)
	if r.chance(40) {
		chosen = some(r, 3, topicConfigs[:4])
	}
	for _, c := range chosen {
		list = append(list, setting{c.name, new(pick(r, c.valid...))})
	}
	last := &list[len(list)-1]
	switch r.IntN(16) {
	case 0, 1, 2, 3:
		last.value = new(pick(r, chosen[len(chosen)-1].invalid...))
		return list, "invalid " + last.name
	case 4:
		last.name = "no.such.config"
		return list, "unknown config"
	case 5:
		last.value = nil
		return list, "null value"
	case 6:
		return append(list, *last), "config named twice"
	}
	return list, ""
}

// alterTarget returns the topic whose configs are changed, and how often the request names it.
func (r *run) alterTarget(situation *string) (name string, times int) {
	switch n := r.IntN(12); {
	case *situation != "":
	case n == 0:
		*situation = "missing topic"
		return r.missingTopic().name, 1
	case n == 1:
		*situation = "topic named twice"
		return r.settingsTopic(), 2
	}
	return r.settingsTopic(), 1
}

func alterConfigs(r *run) {
	req := anyVersion(r, &kmsg.AlterConfigsRequest{ValidateOnly: r.chance(20)})
	settings, situation := r.someSettings()
	name, _ := r.alterTarget(&situation) // Kafka never responds if this request names a topic twice
	resource := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}
	for _, s := range settings {
		c := kmsg.AlterConfigsRequestResourceConfig{Name: s.name, Value: s.value}
		resource.Configs = append(resource.Configs, c)
	}
	req.Resources = append(req.Resources, resource)
	r.askIn(situation, req)
	r.awaitMetadata()
	r.describeTopicConfigs(name)
}

func incrementalAlterConfigs(r *run) {
	type change = kmsg.IncrementalAlterConfigsRequestResourceConfig
	req := anyVersion(r, &kmsg.IncrementalAlterConfigsRequest{ValidateOnly: r.chance(20)})
	settings, situation := r.someSettings()
	name, times := r.alterTarget(&situation)
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name,
	}
	for _, s := range settings {
		c := change{Name: s.name, Value: s.value}
		if situation == "" && r.chance(25) {
			c.Op, c.Value = kmsg.IncrementalAlterConfigOpDelete, nil
		}
		resource.Configs = append(resource.Configs, c)
	}
	switch n := r.IntN(20); {
	case situation != "":
	case n < 4:
		op := pick(r, kmsg.IncrementalAlterConfigOpAppend, kmsg.IncrementalAlterConfigOpSubtract)
		list := pick(r, "cleanup.policy", "cleanup.policy", "cleanup.policy", "retention.ms")
		resource.Configs = []change{{Name: list, Op: op, Value: new(pick(r, "compact", "delete"))}}
		situation = "list operation"
		r.respellPolicy(name)
	case n < 7:
		// A limit changes under running producers.
		t := pick(r, r.topics...)
		t.limited, req.ValidateOnly, resource.ResourceName = !t.limited, false, t.name
		resource.Configs = []change{{Name: "max.message.bytes", Op: kmsg.IncrementalAlterConfigOpDelete}}
		if t.limited {
			resource.Configs = []change{{Name: "max.message.bytes", Value: new(strconv.Itoa(smallLimit))}}
		}
	case n < 9:
		resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, thisNodeName
		resource.Configs = []change{{Name: "log.retention.bytes", Value: new("-1")}}
		req.ValidateOnly, situation = true, brokerConfig
	}
	for range times {
		req.Resources = append(req.Resources, resource)
	}
	r.askIn(situation, req)
	if situation != brokerConfig {
		r.awaitMetadata()
		r.describeTopicConfigs(resource.ResourceName)
	}
}

// respellPolicy removes any space from a topic's cleanup.policy, since Kafka's list operations take it for a part of the
// item. subtractAfterSpace compares that case.
func (r *run) respellPolicy(topic string) {
	const both = "delete,compact"
	for _, c := range r.describePolicy(topic, "") {
		if *c.Value == both {
			r.editPolicy(topic, kmsg.IncrementalAlterConfigOpSet, both)
		}
	}
}

func (r *run) subtractAfterSpace() {
	topic := r.scratchTopic(map[string]string{"cleanup.policy": "delete, compact"}).name
	r.editPolicy(topic, kmsg.IncrementalAlterConfigOpSubtract, "compact")
	r.describePolicy(topic, subtractedAfterSpace)
}

func (r *run) editPolicy(topic string, op kmsg.IncrementalAlterConfigOp, value string) {
	r.ask(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "cleanup.policy", Op: op, Value: &value}},
	}}})
	r.awaitMetadata()
}

func (r *run) describePolicy(topic, situation string) []kmsg.DescribeConfigsResponseResourceConfig {
	resp := r.askIn(situation, &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"cleanup.policy"}},
	}})
	return resp.(*kmsg.DescribeConfigsResponse).Resources[0].Configs
}

func (r *run) describeTopicConfigs(name string) {
	r.ask(anyVersion(r, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name},
	}}))
}

func describeConfigs(r *run) {
	req := anyVersion(r, &kmsg.DescribeConfigsRequest{IncludeSynonyms: r.chance(20)})
	resource := kmsg.DescribeConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: pick(r, r.settingsTopic(), r.topics[0].name, r.missingTopic().name, r.prefix+"in valid"),
	}
	situation := ""
	switch r.IntN(6) {
	case 0:
		resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, thisNodeName
		situation = brokerConfig
		resource.ConfigNames = []string{
			"auto.create.topics.enable", "num.partitions", "default.replication.factor", "num.io.threads",
		}
	case 1, 2:
		resource.ConfigNames = []string{"no.such.config"}
		for _, c := range some(r, 4, topicConfigs) {
			resource.ConfigNames = append(resource.ConfigNames, c.name)
		}
	}
	req.Resources = append(req.Resources, resource)
	r.askIn(situation, req)
}
