package kafkaimport

import (
	"context"
	"errors"
	"fmt"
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
	retentionMs     = "retention.ms"
	retentionBytes  = "retention.bytes"
	timestampType   = "message.timestamp.type"
	maxTimeBefore   = "message.timestamp.before.max.ms"
	maxTimeAfter    = "message.timestamp.after.max.ms"
	// maxTimeDifference stands for the previous two before Kafka 3.6.
	maxTimeDifference = "message.timestamp.difference.max.ms"
)

// inherited are the configs that are copied even if the topic has them from its broker. They decide what is stored and
// for how long, and the two sides have different defaults.
var inherited = []string{
	cleanupPolicy, deleteRetention, maxMessageBytes, retentionMs, retentionBytes, "min.compaction.lag.ms",
	"max.compaction.lag.ms", timestampType, maxTimeAfter,
}

// configs are a topic's or group's configs by name.
type configs map[string]string

func (c configs) compacted() bool { return strings.Contains(c[cleanupPolicy], "compact") }

func (c configs) deletes() bool { return strings.Contains(c[cleanupPolicy], "delete") }

func (c configs) number(name string, otherwise int64) int64 {
	if n, err := strconv.ParseInt(c[name], 10, 64); err == nil {
		return n
	}
	return otherwise
}

// resource is what has configs.
type resource struct {
	kind kmsg.ConfigResourceType
	name string
}

func topicResource(name string) resource { return resource{kmsg.ConfigResourceTypeTopic, name} }
func groupResource(name string) resource { return resource{kmsg.ConfigResourceTypeGroupConfig, name} }

func (r resource) String() string {
	if r.kind == kmsg.ConfigResourceTypeTopic {
		return "topic " + r.name
	}
	return fmt.Sprintf("group %q", r.name)
}

// configs returns the configs that are set on a topic, and the inherited ones. It leaves out the throttles of a
// reassignment, which name one side's brokers.
func (c *cluster) configs(ctx context.Context, name string) (configs, error) {
	set, err := c.describeConfigs(ctx, topicResource(name), func(key string, source kmsg.ConfigSource) bool {
		own := source == kmsg.ConfigSourceDynamicTopicConfig && !strings.HasSuffix(key, ".throttled.replicas")
		return own || slices.Contains(inherited, key)
	})
	return set, inTopic(name, err)
}

// configFilter selects configs by their names and by where their values come from.
type configFilter func(key string, source kmsg.ConfigSource) bool

func anyConfig(string, kmsg.ConfigSource) bool { return true }

func (c *cluster) describeConfigs(ctx context.Context, of resource, keep configFilter) (configs, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: of.kind, ResourceName: of.name}}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed(fmt.Sprint("describe the configs of ", of), err)
	}
	found := configs{}
	for _, r := range resp.Resources {
		if err := c.check(r.ErrorCode, r.ErrorMessage, "describe the configs of %v", of); err != nil {
			return nil, err
		}
		for _, e := range r.Configs {
			if e.Value != nil && keep(e.Name, e.Source) {
				found[e.Name] = *e.Value
			}
		}
	}
	return found, nil
}

// acceptedConfigs returns the configs of a Kafka topic that its copy can have, and reports the others. The copy need
// not exist.
func (m *move) acceptedConfigs(ctx context.Context, mortar *layout, name string) (configs, error) {
	set, err := m.kafka.configs(ctx, name)
	if err != nil {
		return nil, err
	}
	set, err = m.validSubset(topicResource(name), set, func(some configs) error {
		if mortar.topics[name] == nil {
			return m.mortar.createTopic(ctx, name, 1, some, nil, validateOnly)
		}
		return m.mortar.alterConfigs(ctx, mortar.controller, topicResource(name), some, validateOnly)
	})
	return set, inTopic(name, err)
}

// validSubset returns as much of set as is valid together, and reports the rest. The size of all configs is limited,
// so the inherited ones, which matter most, come first.
func (m *move) validSubset(of resource, set configs, validate func(configs) error) (configs, error) {
	if err := validate(set); !errors.Is(err, kerr.InvalidConfig) {
		return set, err
	}
	valid, left := configs{}, maps.Clone(set)
	for _, key := range slices.Concat(inherited, slices.Sorted(maps.Keys(set))) {
		value, ok := left[key]
		if !ok {
			continue
		}
		delete(left, key)
		valid[key] = value
		if err := validate(valid); errors.Is(err, kerr.InvalidConfig) {
			m.noteOnce("warning: %v: %s=%.80s is not copied: %v", of, key, value, err)
			delete(valid, key)
		} else if err != nil {
			return nil, err
		}
	}
	return valid, nil
}

// changeMode says what an administrative request does.
type changeMode int

const (
	applyChange changeMode = iota
	validateOnly
	// removeConfigs removes the configs that it names.
	removeConfigs
	// finishImport also admits producers, in the same commit.
	finishImport
)

func (c *cluster) alterConfigs(ctx context.Context, node int32, of resource, set configs, mode changeMode) error {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: of.kind, ResourceName: of.name}
	for key, value := range set {
		edit := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value}
		if mode == removeConfigs {
			edit.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		r.Configs = append(r.Configs, edit)
	}
	if mode == finishImport {
		r.UnknownTags.Set(importwire.Tag, nil)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources, req.ValidateOnly = append(req.Resources, r), mode == validateOnly
	resp, err := send[*kmsg.IncrementalAlterConfigsResponse](ctx, c, node, req)
	if err != nil {
		return c.failed(fmt.Sprint("set the configs of ", of), err)
	}
	for _, got := range resp.Resources {
		err = c.check(got.ErrorCode, got.ErrorMessage, "set the configs of %v", of)
	}
	return err
}

// admitProducers ends the import of a topic in MortarMQ, and gives it configs.
func (c *cluster) admitProducers(ctx context.Context, name string, set configs) error {
	l, err := c.layout(ctx, name)
	if err != nil {
		return err
	}
	return c.alterConfigs(ctx, l.controller, topicResource(name), set, finishImport)
}
