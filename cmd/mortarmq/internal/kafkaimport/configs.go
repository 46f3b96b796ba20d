package kafkaimport

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/importwire"
)

const (
	cleanupPolicy   = "cleanup.policy"
	deleteRetention = "delete.retention.ms"
	maxMessageBytes = "max.message.bytes"
)

// inherited are the configs that are copied even if the topic has them from its broker. They decide what is stored and
// for how long, and the two sides have different defaults.
var inherited = []string{
	cleanupPolicy, deleteRetention, maxMessageBytes, "retention.ms", "retention.bytes", "min.compaction.lag.ms",
	"max.compaction.lag.ms", "message.timestamp.type", "message.timestamp.after.max.ms",
}

// configs are a topic's configs by name.
type configs map[string]string

func (c configs) compacted() bool { return strings.Contains(c[cleanupPolicy], "compact") }

func (c configs) number(name string, otherwise int64) int64 {
	if n, err := strconv.ParseInt(c[name], 10, 64); err == nil {
		return n
	}
	return otherwise
}

// configs returns the configs that are set on a topic, and the inherited ones.
func (c *cluster) configs(ctx context.Context, name string) (configs, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name},
	}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed("describe the configs of "+name, err)
	}
	found := configs{}
	for _, r := range resp.Resources {
		if err := c.check(r.ErrorCode, r.ErrorMessage, "describe the configs of %s", name); err != nil {
			return nil, err
		}
		for _, e := range r.Configs {
			own := e.Source == kmsg.ConfigSourceDynamicTopicConfig
			if e.Value != nil && (own || slices.Contains(inherited, e.Name)) {
				found[e.Name] = *e.Value
			}
		}
	}
	return found, nil
}

// acceptedConfigs returns the configs of a Kafka topic that its copy can have, and reports the others.
func (m *move) acceptedConfigs(ctx context.Context, node int32, name string) (configs, error) {
	set, err := m.kafka.configs(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := m.mortar.alterConfigs(ctx, node, name, set, validateOnly); !errors.Is(err, kerr.InvalidConfig) {
		return set, err
	}
	for _, key := range slices.Sorted(maps.Keys(set)) {
		err := m.mortar.alterConfigs(ctx, node, name, configs{key: set[key]}, validateOnly)
		if errors.Is(err, kerr.InvalidConfig) {
			m.noteOnce("warning: topic %s: %s=%s is not copied: %v", name, key, set[key], err)
			delete(set, key)
		} else if err != nil {
			return nil, err
		}
	}
	return set, nil
}

type alterMode int

const (
	validateOnly alterMode = iota
	// finishImport also admits producers, in the same commit.
	finishImport
)

func (c *cluster) alterConfigs(ctx context.Context, node int32, name string, set configs, mode alterMode) error {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}
	for key, value := range set {
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value})
	}
	if mode == finishImport {
		r.UnknownTags.Set(importwire.Tag, nil)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources, req.ValidateOnly = append(req.Resources, r), mode == validateOnly
	resp, err := send[*kmsg.IncrementalAlterConfigsResponse](ctx, c, node, req)
	if err != nil {
		return c.failed("set the configs of "+name, err)
	}
	for _, got := range resp.Resources {
		err = c.check(got.ErrorCode, got.ErrorMessage, "set the configs of %s", name)
	}
	return err
}
