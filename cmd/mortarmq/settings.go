package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// setting is a changeable setting of a topic or a group.
type setting struct {
	flag, key string
	keptBySet bool // set leaves it alone when it is omitted
}

var (
	topicSettings = []setting{
		{flag: "compact", key: "compact", keptBySet: true},
		{flag: "compact-max-lag", key: "compact_max_lag_ms", keptBySet: true},
		{flag: "compact-min-lag", key: "compact_min_lag_ms", keptBySet: true},
		{flag: "compact-tombstone", key: "compact_tombstone_ms", keptBySet: true},
		{flag: "durability", key: "durability"},
		{flag: "index", key: "index", keptBySet: true},
		{flag: "kafka-config", key: "kafka", keptBySet: true},
		{flag: "max-key-bytes", key: "max_key_bytes", keptBySet: true},
		{flag: "retention", key: "retention_ms"},
		{flag: "retention-bytes", key: "retention_bytes"},
		{flag: "retention-unread", key: "retention_unread"},
	}
	groupSettings = []setting{
		{flag: "handover", key: "handover_ms", keptBySet: true},
		{flag: "idle-expiry", key: "idle_expiry_ms", keptBySet: true},
		{flag: "lease", key: "lease_ms"},
		{flag: "max-age", key: "max_age_ms", keptBySet: true},
		{flag: "max-attempts", key: "max_attempts"},
		{flag: "max-members", key: "max_members", keptBySet: true},
		{flag: "ordered", key: "ordered"},
		{flag: "retry", key: "retry"},
		{flag: "strategy", key: "strategy"},
		{flag: "tags", key: "tags", keptBySet: true},
	}
)

func flagNames(settings []setting) (names []string) {
	for _, s := range settings {
		names = append(names, s.flag)
	}
	return names
}

// namedSettings are the settings given on a command line, by key.
type namedSettings map[string]any

// json returns nil if there are none.
func (s namedSettings) json() ([]byte, error) {
	if len(s) == 0 {
		return nil, nil
	}
	return json.Marshal(s)
}

// settingRow is the result of the set and update commands.
type settingRow struct {
	Result string `json:"result"` // set or updated
}

// replaceSettings runs set, and reports each omitted setting that changed. Defaults depend on the broker's
// configuration, so it compares the values before and after. group is empty for a topic.
func replaceSettings(ctx context.Context, inv *invocation.Invocation, f *pflag.FlagSet, all []setting,
	topic, group string, set func(context.Context, *client.Client) error) error {
	var before, after map[string]string
	if admin.New(inv).CheckSameBroker(ctx, topic, group) == nil {
		before = currentSettings(ctx, inv, topic, group)
	}
	if err := inv.Request(ctx, set); err != nil {
		return err
	}
	if before != nil {
		after = currentSettings(ctx, inv, topic, group)
	}
	omitted := slices.DeleteFunc(slices.Clone(all), func(s setting) bool { return s.keptBySet || f.Changed(s.flag) })
	const advice = "use 'update' instead of 'set' to keep omitted settings"
	if after == nil && len(omitted) > 0 {
		inv.Note("reset to their defaults: --%s (previous values unknown; check --admin); %s",
			strings.Join(flagNames(omitted), ", --"), advice)
	}
	for _, s := range omitted {
		if after != nil && before[s.key] != after[s.key] {
			inv.Note("--%s was reset from %s to %s; %s", s.flag, before[s.key], after[s.key], advice)
		}
	}
	return invocation.PrintRow(inv, settingRow{"set"})
}

// currentSettings returns the settings in effect by key, written as flag values, or nil if the admin port does not
// report them.
func currentSettings(ctx context.Context, inv *invocation.Invocation, topic, group string) map[string]string {
	s, err := admin.New(inv).QuickStats(ctx, topic, group)
	if err != nil {
		return nil
	}
	if g, ok := s.Group(topic, group); ok {
		return groupFlagValues(g)
	}
	if t, ok := s.Topic(topic); ok && group == "" {
		return topicFlagValues(t)
	}
	return nil
}

func topicFlagValues(t *stat.Topic) map[string]string {
	values := map[string]string{
		"durability": t.Durability, "retention_unread": cmp.Or(t.RetentionUnread, "keep"),
		"retention_ms": "0 (forever)", "retention_bytes": "0 (no limit)",
	}
	if t.RetentionMs > 0 {
		values["retention_ms"] = formatMs(t.RetentionMs)
	}
	if t.RetentionBytes > 0 {
		values["retention_bytes"] = strconv.FormatUint(t.RetentionBytes, 10)
	}
	return values
}

func groupFlagValues(g *admin.Group) map[string]string {
	var durations struct {
		Lease  uint64   `json:"lease_ms"`
		Delays []uint64 `json:"retry_delays_ms"`
	}
	if json.Unmarshal(g.Settings, &durations) != nil {
		return nil
	}
	values := map[string]string{}
	for key, raw := range settingsOf(g) {
		values[key] = plain(raw)
	}
	values["lease_ms"] = formatMs(durations.Lease)
	if values["retry"] != "exponential" && values["retry"] != "rocketmq" {
		var delays []string
		for _, ms := range durations.Delays {
			delays = append(delays, formatMs(ms))
		}
		values["retry"] = strings.Join(delays, ",")
	}
	return values
}

// formatMs writes milliseconds as a duration flag accepts them.
func formatMs(ms uint64) string {
	const day = 24 * time.Hour
	d := time.Duration(ms) * time.Millisecond
	if d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return d.String()
}
