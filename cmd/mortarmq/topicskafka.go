package main

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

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

// cleanupSettings are the settings that decide whether retention removes a topic's messages.
type cleanupSettings struct {
	RetentionMs    uint64            `json:"retention_ms"`
	RetentionBytes uint64            `json:"retention_bytes"`
	Kafka          map[string]string `json:"kafka"`
}

func readCleanupSettings(ctx context.Context, c *client.Client, topic string) (s cleanupSettings, err error) {
	text, err := c.TopicSettings(ctx, topic)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	return s, err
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

// noteDormant says so if a topic has retention limits that its cleanup policy suspends.
func noteDormant(inv *invocation.Invocation, topic string, s cleanupSettings) {
	policy, named := s.Kafka["cleanup.policy"]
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
		noteDormant(inv, topic, now)
	}
	return nil
}
