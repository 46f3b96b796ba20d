package kafka

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

type configEntry = kmsg.DescribeConfigsResponseResourceConfig

// entries lists configs by name. Those in set override the defaults.
func entries(defaults, set configs) (list []configEntry) {
	maps.Copy(defaults, set)
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		e := configEntry{Name: name, Value: new(defaults[name]), IsDefault: true, Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeString}
		if _, ok := set[name]; ok {
			e.IsDefault, e.Source = false, kmsg.ConfigSourceDynamicTopicConfig
		}
		list = append(list, e)
	}
	return list
}

func (c *conn) majority() string { return strconv.Itoa(len(c.s.nodes())/2 + 1) }

func (c *conn) topicConfigs(t *coord.Topic) []configEntry {
	return entries(configs{
		retentionMs: "-1", retentionBytes: "-1", maxMessageBytes: strconv.Itoa(batch.MaxLen), cleanupPolicy: "delete",
		"compression.type": "producer", "message.timestamp.type": "CreateTime", "min.insync.replicas": c.majority(), "unclean.leader.election.enable": "false",
	}, configsOf(t.Settings))
}

func (c *conn) brokerConfigs() []configEntry {
	list := entries(configs{
		"auto.create.topics.enable": strconv.FormatBool(c.s.opts.AutoCreate), "default.replication.factor": strconv.Itoa(len(c.s.nodes())),
		"delete.topic.enable": "true", "log.cleanup.policy": "delete", "log.retention.bytes": "-1", "log.retention.ms": "-1",
		"message.max.bytes": strconv.Itoa(batch.MaxLen), "min.insync.replicas": c.majority(), "num.partitions": strconv.Itoa(c.s.opts.DefaultPartitions),
	}, nil)
	for i := range list {
		list[i].ReadOnly = true
	}
	return list
}

func (c *conn) describeConfigs(req *kmsg.DescribeConfigsRequest) kmsg.Response {
	if len(req.Resources) > maxDescribedResources {
		return nil
	}
	resp := kmsg.NewPtrDescribeConfigsResponse()
	for _, asked := range req.Resources {
		out := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName}
		switch t, code := c.Topic(asked.ResourceName); {
		case asked.ResourceType == kmsg.ConfigResourceTypeBroker:
			out.Configs = c.brokerConfigs()
		case asked.ResourceType != kmsg.ConfigResourceTypeTopic:
			out.ErrorCode, out.ErrorMessage = api.ErrInvalidRequest, new("only topics and brokers have configs")
		case !c.MayDescribe(asked.ResourceName):
			out.ErrorCode = api.ErrTopicAuthorizationFailed
		case code != 0:
			out.ErrorCode = code
		default:
			out.Configs = c.topicConfigs(t)
		}
		if len(asked.ConfigNames) > 0 {
			out.Configs = slices.DeleteFunc(out.Configs, func(e configEntry) bool { return !slices.Contains(asked.ConfigNames, e.Name) })
		}
		resp.Resources = append(resp.Resources, out)
	}
	return resp
}

func (c *conn) alterConfigs(req *kmsg.AlterConfigsRequest) kmsg.Response {
	if len(req.Resources) > maxAdminEntries {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context, workTimeout)
	defer cancel()
	resp := kmsg.NewPtrAlterConfigsResponse()
	for _, asked := range req.Resources {
		r := c.alter(ctx, asked.ResourceType, asked.ResourceName, req.ValidateOnly, func(set configs) refusal {
			clear(set)
			for _, e := range asked.Configs {
				set.set(e.Name, e.Value)
			}
			return refusal{}
		})
		resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{
			ErrorCode: r.code, ErrorMessage: r.text, ResourceType: asked.ResourceType, ResourceName: asked.ResourceName,
		})
	}
	return resp
}

func (c *conn) incrementalAlterConfigs(req *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	if len(req.Resources) > maxAdminEntries {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context, workTimeout)
	defer cancel()
	resp := kmsg.NewPtrIncrementalAlterConfigsResponse()
	for _, asked := range req.Resources {
		r := c.alter(ctx, asked.ResourceType, asked.ResourceName, req.ValidateOnly, func(set configs) refusal {
			for _, e := range asked.Configs {
				if r := set.edit(e.Op, e.Name, e.Value); r.code != 0 {
					return r
				}
			}
			return refusal{}
		})
		resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ErrorCode: r.code, ErrorMessage: r.text, ResourceType: asked.ResourceType, ResourceName: asked.ResourceName,
		})
	}
	return resp
}

func (c configs) edit(op kmsg.IncrementalAlterConfigOp, name string, value *string) refusal {
	switch {
	case op == kmsg.IncrementalAlterConfigOpDelete:
		delete(c, name)
	case value == nil || op < 0 || op > kmsg.IncrementalAlterConfigOpSubtract:
		return refuse(api.ErrInvalidRequest, "the operation on %.80q is unknown or has no value", name)
	case op == kmsg.IncrementalAlterConfigOpSet:
		c.set(name, value)
	case name != cleanupPolicy || checkConfig(name, *value) != nil:
		return refuse(api.ErrInvalidConfig, "append and subtract apply only to delete and compact in %s", cleanupPolicy)
	default:
		current, named := c[name]
		if !named {
			current = "delete"
		}
		var policy []string
		for _, p := range []string{"compact", "delete"} {
			has := strings.Contains(current, p)
			if strings.Contains(*value, p) {
				has = op == kmsg.IncrementalAlterConfigOpAppend
			}
			if has {
				policy = append(policy, p)
			}
		}
		c[name] = strings.Join(policy, ",")
	}
	return refusal{}
}

// alter lets edit change the configs of a topic, and commits the result.
func (c *conn) alter(ctx context.Context, kind kmsg.ConfigResourceType, name string, validateOnly bool, edit func(configs) refusal) refusal {
	if kind != kmsg.ConfigResourceTypeTopic {
		return refuse(api.ErrPolicyViolation, "only topic configs can be changed; the broker's are in mortard's configuration")
	}
	c.s.altering.Lock()
	defer c.s.altering.Unlock()
	c.Refresh()
	if r := c.mayManage(name); r.code != 0 {
		return r
	}
	t, code := c.Topic(name)
	if code != 0 {
		return refusal{code: code}
	}
	settings, set := t.Settings, configsOf(t.Settings)
	if r := edit(set); r.code != 0 {
		return r
	}
	if err := set.applyTo(&settings); err != nil {
		return refuse(api.ErrInvalidConfig, "%v", err)
	}
	if validateOnly {
		return refusal{}
	}
	_, r := c.declare(ctx, updateOp, &protocol.Declare{
		Topic: []byte(name), Flags: protocol.DeclareFlagUpdate | protocol.DeclareFlagSettings | protocol.DeclareFlagMerge, Settings: configPatch(settings),
	})
	if r.code == 0 {
		c.logInert(name, set)
	}
	return r
}

// configPatch names only the settings that Kafka configs decide, so that a concurrent native change of the others survives.
func configPatch(s metadata.TopicSettings) []byte {
	patch := map[string]any{"kafka": s.Kafka.Map(), "retention_ms": s.Retention.Ms, "retention_bytes": s.Retention.Bytes}
	if !s.Retention.Limited() {
		patch["retention_unread"] = nil
	}
	text, _ := json.Marshal(patch) // strings and numbers always encode
	return text
}

func (c *conn) logInert(topic string, set configs) {
	if names := set.inert(); len(names) > 0 {
		c.s.opts.Logger.Info("Kafka topic configs are stored but have no effect", logevent.KafkaConfigInert.Attr(), "topic", topic, "configs", strings.Join(names, ","))
	}
}
