package main

import (
	"context"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// refuseRemoval returns an error if the settings would make a topic remove messages that it keeps now. It merges them
// as the broker does, because a Kafka config can stand for a setting or switch one on.
func refuseRemoval(ctx context.Context, c *client.Client, t declaredTopic, settings []byte) error {
	current, _, err := readTopicSettings(ctx, c, t.name)
	if err != nil {
		return err
	}
	before, err := metadata.ParseTopicSettings(current)
	if err != nil {
		return err
	}
	settings, err = t.kafka.keepOthers(ctx, c, t.name, settings)
	if err != nil {
		return err
	}
	patch, err := metadata.ParseTopicPatch(settings)
	if err != nil {
		return err
	}
	after, err := before.Merge(patch)
	if err != nil {
		return exit.Refusedf("%v", err)
	}
	flag := flagThatRemoves(t.name, before, after.After(before))
	if flag == "" {
		return nil
	}
	return exit.Refusedf("the new %s would remove messages: if you want that, set it with "+
		"'mortarmq topics update %s --%[1]s', and apply again", flag, t.name)
}

// flagThatRemoves returns the name of a flag whose change makes a topic remove more messages, or "".
func flagThatRemoves(topic string, before, after metadata.TopicSettings) string {
	lowered := func(from, to uint64) bool { return to != 0 && (from == 0 || to < from) }
	if was, now := before.Retention, after.Retention; after.Deletes() {
		switch {
		case lowered(was.Ms, now.Ms):
			return "retention"
		case lowered(was.Bytes, now.Bytes):
			return "retention-bytes"
		case now.Unread && !was.Unread:
			return "retention-unread"
		case now.Limited() && !before.Deletes():
			return "kafka-config" // cleanup.policy had switched the limits off
		case was.Limited() && !now.Limited() && strings.HasPrefix(topic, protocol.DLQPrefix):
			return "retention" // the broker's dlq_retention_ms would apply
		}
	}
	if was, now := before.CompactionTimes(), after.CompactionTimes(); after.Compaction == metadata.Compacting {
		switch {
		case before.Compaction != metadata.Compacting:
			return "compact"
		case now.MinLagMs < was.MinLagMs:
			return "compact-min-lag"
		case now.TombstoneMs < was.TombstoneMs:
			return "compact-tombstone"
		}
	}
	return ""
}
