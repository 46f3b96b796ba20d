package kafkaimport

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// A copy is created with this config, which has no effect in MortarMQ, and loses it once its partitions begin where
// Kafka's do. What Kafka removes until then is not missed, even if another run has created the copy.
const (
	unstartedConfig = "file.delete.delay.ms"
	unstartedValue  = "9223372036854775807"
)

// topicStatus is the state of a topic's import.
type topicStatus struct {
	importwire.Status
	// unstarted is set while the copy has unstartedConfig.
	unstarted bool
	// err is set if the topic may not be described.
	err error
}

// statuses asks MortarMQ's leader for the import status of topics, which need not exist.
func (c *cluster) statuses(ctx context.Context, node int32, names []string) (map[string]topicStatus, error) {
	all := map[string]topicStatus{}
	for chunk := range slices.Chunk(names, maxResources) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, name := range chunk {
			r := kmsg.DescribeConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name,
				ConfigNames: []string{unstartedConfig},
			}
			r.UnknownTags.Set(importwire.Tag, nil)
			req.Resources = append(req.Resources, r)
		}
		resp, err := send[*kmsg.DescribeConfigsResponse](ctx, c, node, req)
		if err != nil {
			return nil, c.failed("describe topics", err)
		}
		for _, r := range resp.Resources {
			status, err := parseStatus(&r.UnknownTags)
			if err != nil {
				return nil, err
			}
			found := topicStatus{Status: status}
			if r.ErrorCode != kerr.UnknownTopicOrPartition.Code && r.ErrorCode != kerr.InvalidTopicException.Code {
				found.err = c.check(r.ErrorCode, r.ErrorMessage, "describe topic %s", r.ResourceName)
			}
			if found.err != nil && !isPermanent(found.err) {
				return nil, found.err
			}
			for _, e := range r.Configs {
				found.unstarted = e.Value != nil && *e.Value == unstartedValue
			}
			all[r.ResourceName] = found
		}
	}
	return all, nil
}

func parseStatus(tags *kmsg.Tags) (importwire.Status, error) {
	encoded, _ := importwire.FindTag(tags, importwire.Tag)
	status, err := importwire.ParseStatus(encoded)
	switch {
	case err != nil:
		return status, exit.Refusedf("the broker at --to cannot import: it must be MortarMQ 0.9.0 or later; %s",
			checkSides)
	case !status.Enabled:
		return status, exit.Refusedf(`importing needs feature level 5: run "mortarmq cluster finalize"`)
	}
	return status, nil
}

// createTopic succeeds also if the topic exists. A source makes it an imported topic.
func (c *cluster) createTopic(ctx context.Context, name string, partitions int, set configs,
	source *importwire.Source, mode changeMode,
) error {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: int32(partitions), ReplicationFactor: -1}
	for key, value := range set {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	if source != nil {
		t.UnknownTags.Set(importwire.Tag, source.Append(nil))
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.TimeoutMillis = append(req.Topics, t), writeTimeoutMs
	req.ValidateOnly = mode == validateOnly
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return c.failed("create topic "+name, err)
	}
	for _, got := range resp.Topics {
		if got.ErrorCode != kerr.TopicAlreadyExists.Code {
			return c.check(got.ErrorCode, got.ErrorMessage, "create topic %s", name)
		}
	}
	return nil
}

// growTopic succeeds also if somebody else has just added the partitions.
func (c *cluster) growTopic(ctx context.Context, name string, partitions int, mode changeMode) error {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: int32(partitions)}}
	req.TimeoutMillis, req.ValidateOnly = writeTimeoutMs, mode == validateOnly
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return c.failed("add partitions to "+name, err)
	}
	for _, got := range resp.Topics {
		err = c.check(got.ErrorCode, got.ErrorMessage, "add partitions to %s", name)
	}
	if err != nil {
		if l, _ := c.layout(ctx, name); l != nil && l.has(partition{name, int32(partitions - 1)}) {
			return nil
		}
	}
	return err
}

// raiseStarts deletes the records before an offset in each partition.
func (c *cluster) raiseStarts(ctx context.Context, node int32, starts map[partition]int64) error {
	byTopic := map[string][]kmsg.DeleteRecordsRequestTopicPartition{}
	for p, start := range starts {
		bound := kmsg.DeleteRecordsRequestTopicPartition{Partition: p.index, Offset: start}
		byTopic[p.topic] = append(byTopic[p.topic], bound)
	}
	for name, bounds := range byTopic {
		req := kmsg.NewPtrDeleteRecordsRequest()
		req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: name, Partitions: bounds}}
		resp, err := send[*kmsg.DeleteRecordsResponse](ctx, c, node, req)
		if err != nil {
			return c.failed("raise the start of "+name, err)
		}
		for _, t := range resp.Topics {
			for _, got := range t.Partitions {
				p := partition{name, got.Partition}
				if err := c.check(got.ErrorCode, nil, "raise the start of %v", p); err != nil {
					return inTopic(name, err)
				}
			}
		}
	}
	return nil
}

// nativeGroups returns the native groups and work queues of a topic in MortarMQ.
func (c *cluster) nativeGroups(ctx context.Context, node int32, name string) (names []string, err error) {
	r := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name}
	r.UnknownTags.Set(importwire.GroupsTag, nil)
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = append(req.Resources, r)
	resp, err := send[*kmsg.DescribeConfigsResponse](ctx, c, node, req)
	if err != nil {
		return nil, c.failed("list the groups of "+name, err)
	}
	for _, got := range resp.Resources {
		lines, _ := importwire.FindTag(&got.UnknownTags, importwire.GroupsTag)
		names = strings.FieldsFunc(string(lines), func(r rune) bool { return r == '\n' })
		err = c.check(got.ErrorCode, got.ErrorMessage, "list the groups of %s", name)
	}
	return names, err
}
