package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/protocol"
)

const cleanupPolicy = "cleanup.policy"

// kafkaConfigEdits are the values of --kafka-config: NAME=VALUE sets a config, and NAME alone restores its default.
type kafkaConfigEdits []string

// applyTo edits configs, which may be nil, and returns them.
func (e kafkaConfigEdits) applyTo(configs map[string]string) map[string]string {
	if configs == nil {
		configs = map[string]string{}
	}
	for _, edit := range e {
		if name, value, set := strings.Cut(edit, "="); set {
			configs[name] = value
		} else {
			delete(configs, name)
		}
	}
	return configs
}

// dropCompact reports whether the edits set a cleanup policy without compaction, or restore the default one.
func (e kafkaConfigEdits) dropCompact() bool {
	return !strings.Contains(e.applyTo(map[string]string{cleanupPolicy: "compact"})[cleanupPolicy], "compact")
}

// cleanupSettings are the settings that decide whether retention and compaction remove a topic's messages.
type cleanupSettings struct {
	RetentionMs     uint64            `json:"retention_ms"`
	RetentionBytes  uint64            `json:"retention_bytes"`
	RetentionUnread string            `json:"retention_unread"`
	Kafka           map[string]string `json:"kafka"`
	Compact         *bool             `json:"compact"` // nil if the topic was never compacted

	spread bool
}

func readCleanupSettings(ctx context.Context, c *client.Client, topic string) (s cleanupSettings, err error) {
	text, spread, err := readTopicSettings(ctx, c, topic)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	s.spread = spread
	return s, err
}

// readTopicSettings returns the settings of a plain or spread topic, as a JSON object.
func readTopicSettings(ctx context.Context, c *client.Client, topic string) (text []byte, spread bool, err error) {
	text, err = c.TopicSettings(ctx, topic)
	if !errors.Is(err, protocol.CodeSpreadTopic) {
		return text, false, err
	}
	text, err = spreadSettings(ctx, c, topic)
	return text, true, err
}

// spreadSettings returns the settings of a spread topic from the first replica group that responds.
func spreadSettings(ctx context.Context, c *client.Client, topic string) ([]byte, error) {
	route, err := c.Route(ctx, topic)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan []byte, len(route.Shares))
	err = c.EachShare(ctx, route, func(ctx context.Context, _ int, share *client.Client) error {
		text, err := share.TopicSettings(ctx, topic)
		if err == nil {
			found <- text
			cancel()
		}
		return err
	})
	if len(found) == 0 {
		return nil, err
	}
	return <-found, nil
}

// keepOthers adds the topic's other Kafka configs to settings, a JSON object, because the broker replaces them as a
// whole.
func (e kafkaConfigEdits) keepOthers(ctx context.Context, c *client.Client, topic string,
	settings []byte) ([]byte, error) {
	if len(e) == 0 {
		return settings, nil
	}
	current, err := readCleanupSettings(ctx, c, topic)
	if err != nil {
		return nil, err
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(settings, &object); err != nil {
		return nil, err
	}
	// The broker reports these two only with a value that means "no limit", which must not override a flag.
	for config, key := range map[string]string{"retention.ms": "retention_ms", "retention.bytes": "retention_bytes"} {
		if object[key] != nil {
			delete(current.Kafka, config)
		} else if slices.Contains(e, config) {
			object[key] = json.RawMessage("null")
		}
	}
	if object["kafka"], err = json.Marshal(e.applyTo(current.Kafka)); err != nil {
		return nil, err
	}
	return json.Marshal(object)
}

// notePolicy says so if a topic's cleanup policy asks for compaction in vain, or suspends its retention limits. Only a
// Kafka client starts compaction by setting the policy.
func notePolicy(inv *invocation.Invocation, topic string, s cleanupSettings) {
	policy, named := s.Kafka[cleanupPolicy]
	switch {
	case !strings.Contains(policy, "compact") || s.Compact != nil:
	case s.spread:
		inv.Note("cleanup.policy=%s compacts nothing, because a spread topic cannot be compacted", policy)
	default:
		inv.Note("cleanup.policy=%s compacts nothing by itself; to compact the topic, run: "+
			"mortarmq topics update '%s' --compact", policy, topic)
	}
	if named && !strings.Contains(policy, "delete") && s.RetentionMs|s.RetentionBytes != 0 {
		inv.Note("retention removes nothing while cleanup.policy is %q; to apply it, run: "+
			"mortarmq topics update '%s' --kafka-config cleanup.policy=compact,delete", policy, topic)
	}
}

// changeTopic runs set or update.
func changeTopic(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic string, settings []byte,
	edits kafkaConfigEdits, change func(context.Context, string, []byte) error) error {
	settings, err := edits.keepOthers(ctx, c, topic, settings)
	if err == nil {
		err = change(ctx, topic, settings)
	}
	if err != nil {
		return inv.TopicError(topic, err)
	}
	if now, err := readCleanupSettings(ctx, c, topic); err == nil { // the change has succeeded in any case
		notePolicy(inv, topic, now)
		if edits.dropCompact() && now.Compact != nil && *now.Compact {
			inv.Note("compaction continues whatever cleanup.policy is; to stop it, run: "+
				"mortarmq topics update '%s' --compact=false", topic)
		}
	}
	return nil
}
