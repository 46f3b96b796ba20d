package kafkaimport

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

const shareOffsetReset = "share.auto.offset.reset"

// readStartOffsets adds a share group's start offsets to g. All jobs before a start offset are finished.
func (c *cluster) readStartOffsets(ctx context.Context, name string, g group, q groupQuery) error {
	offered, err := c.offers(ctx, kmsg.DescribeShareGroupOffsets)
	if err != nil {
		return err
	}
	if !offered {
		return exit.Refusedf("%s cannot report or set a share group's start offsets; let its workers finish all jobs",
			c.name)
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: name}}
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return c.failed("read start offsets", err)
	}
	if len(resp.Groups) != 1 {
		return fmt.Errorf("%s returned no result for share group %q", c.name, name)
	}
	described := resp.Groups[0]
	for _, t := range described.Topics {
		g.topics[t.Topic] = true
		for _, got := range t.Partitions {
			p := partition{t.Topic, got.Partition}
			if !q.keep(p) {
				continue
			}
			if err := c.check(got.ErrorCode, got.ErrorMessage, "read the start offset in %v", p); err != nil {
				return err
			}
			if got.StartOffset >= 0 {
				g.positions[p] = position{offset: got.StartOffset}
				if resp.Version >= 1 && got.Lag >= 0 {
					g.lags[p] = got.Lag
				}
			}
		}
	}
	return c.check(described.ErrorCode, described.ErrorMessage, "read start offsets")
}

// completeStartOffsets gives a share group a start offset in every partition of its topics. Kafka stores none until
// the first acknowledgement there, although jobs may be waiting.
func (c *cluster) completeStartOffsets(ctx context.Context, name string, g group, extents map[partition]extent) error {
	var unknown []partition
	for p, e := range extents {
		if _, known := g.positions[p]; known || !g.topics[p.topic] {
			continue
		}
		g.positions[p] = position{offset: e.start}
		if e.start < e.end {
			unknown = append(unknown, p)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	set, err := c.describeConfigs(ctx, groupResource(name), anyConfig)
	if err != nil || set[shareOffsetReset] == "earliest" {
		return err
	}
	return exit.Refusedf("%s has no start offset for this share group in %s, so its waiting jobs are unknown; set one "+
		"there with kafka-share-groups.sh --reset-offsets", c.name, describePartitions(unknown))
}

// noteRepeatedJobs says how many finished jobs lie after a share group's start offsets. That is common, because the
// start offset that Kafka reports can lag behind the last acknowledgements.
func (m *move) noteRepeatedJobs(name string, g group, extents map[partition]extent) {
	var finished int64
	for p, lag := range g.lags {
		finished += max(extents[p].end-g.positions[p].offset-lag, 0)
	}
	if finished > 0 && !g.hasMembers {
		m.noteOnce("share group %q will repeat up to %s", name, cli.Count(int(finished), "finished job"))
	}
}

// describePartitions names the first of some partitions, and counts the others.
func describePartitions(parts []partition) string {
	first := slices.MinFunc(parts, partition.compare)
	if len(parts) == 1 {
		return first.String()
	}
	return fmt.Sprintf("%v and %s", first, cli.Count(len(parts)-1, "more partition"))
}

// setStartOffsets creates the share group if necessary. It forgets which later jobs were finished or have failed.
func (c *cluster) setStartOffsets(ctx context.Context, name string, set positions) error {
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = name
	for _, p := range set.partitions() {
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].Topic != p.topic {
			req.Topics = append(req.Topics, kmsg.AlterShareGroupOffsetsRequestTopic{Topic: p.topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		at := kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p.index, StartOffset: set[p].offset}
		t.Partitions = append(t.Partitions, at)
	}
	action := fmt.Sprintf("set the start offsets of share group %q", name)
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return c.failed(action, err)
	}
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			if err := c.check(got.ErrorCode, got.ErrorMessage, "%s in topic %s", action, t.Topic); err != nil {
				return err
			}
		}
	}
	return c.check(resp.ErrorCode, resp.ErrorMessage, "%s", action)
}

// isShareConfig selects the configs of a share group that somebody has set, on the group or on its broker.
func isShareConfig(key string, source kmsg.ConfigSource) bool {
	return source != kmsg.ConfigSourceDefaultConfig &&
		(strings.HasPrefix(key, "share.") || strings.HasPrefix(key, "errors."))
}

// copyShareConfigs copies the configs that the destination supports and has no value for, and reports the unsupported
// ones.
func (t *transfer) copyShareConfigs(ctx context.Context, name string) error {
	of := groupResource(name)
	set, err := t.from.describeConfigs(ctx, of, isShareConfig)
	if err != nil || len(set) == 0 {
		return err
	}
	present, err := t.to.describeConfigs(ctx, of, isShareConfig)
	if err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(present)) {
		if value, ok := set[key]; ok && value != present[key] {
			t.noteOnce("warning: %v keeps %s=%s in %s; %s has %s", of, key, present[key], t.to.name, t.from.name, value)
		}
		delete(set, key)
	}
	l, err := t.to.layout(ctx)
	if err != nil || len(set) == 0 {
		return err
	}
	set, err = t.validSubset(of, set, func(some configs) error {
		return t.to.alterConfigs(ctx, l.controller, of, some, validateOnly)
	})
	if err != nil || t.dryRun {
		return err
	}
	return t.to.alterConfigs(ctx, l.controller, of, set, applyChange)
}
