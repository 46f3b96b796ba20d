package kafkaimport

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// statuses asks MortarMQ's leader for the import status of topics, which need not exist.
func (c *cluster) statuses(ctx context.Context, node int32, names []string) (map[string]importwire.Status, error) {
	all := map[string]importwire.Status{}
	for chunk := range slices.Chunk(names, maxResources) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, name := range chunk {
			r := kmsg.DescribeConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: []string{cleanupPolicy},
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
			if r.ErrorCode != kerr.UnknownTopicOrPartition.Code && r.ErrorCode != kerr.InvalidTopicException.Code {
				if err := c.check(r.ErrorCode, r.ErrorMessage, "describe topic %s", r.ResourceName); err != nil {
					return nil, err
				}
			}
			all[r.ResourceName] = status
		}
	}
	return all, nil
}

func parseStatus(tags *kmsg.Tags) (importwire.Status, error) {
	var encoded []byte
	tags.Each(func(key uint32, value []byte) {
		if key == importwire.Tag {
			encoded = value
		}
	})
	status, err := importwire.ParseStatus(encoded)
	switch {
	case err != nil:
		return status, exit.Refusedf("the broker at --to cannot import: it must be a MortarMQ newer than 0.4.0; %s",
			checkSides)
	case !status.Enabled:
		return status, exit.Refusedf(`importing needs feature level 5: run "mortarmq cluster finalize"`)
	}
	return status, nil
}

// createTopic succeeds also if the topic exists. A source makes it an imported topic.
func (c *cluster) createTopic(ctx context.Context, name string, partitions int, set configs,
	source *importwire.Source,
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
func (c *cluster) growTopic(ctx context.Context, name string, partitions int) error {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: int32(partitions)}}
	req.TimeoutMillis = writeTimeoutMs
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
					return err
				}
			}
		}
	}
	return nil
}
