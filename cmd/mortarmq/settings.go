package main

import (
	"bytes"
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
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// setting is a changeable setting of a topic or a group.
type setting struct {
	flag      string
	key       clientadmin.Setting
	keptBySet bool // set leaves it alone when it is omitted
}

var (
	topicSettings = []setting{
		{flag: "compact", key: clientadmin.TopicCompact, keptBySet: true},
		{flag: "compact-max-lag", key: clientadmin.TopicCompactMaxLag, keptBySet: true},
		{flag: "compact-min-lag", key: clientadmin.TopicCompactMinLag, keptBySet: true},
		{flag: "compact-tombstone", key: clientadmin.TopicCompactTombstone, keptBySet: true},
		{flag: "durability", key: clientadmin.TopicDurability},
		{flag: "index", key: clientadmin.TopicIndex, keptBySet: true},
		{flag: "kafka-config", key: clientadmin.TopicKafka, keptBySet: true},
		{flag: "max-key-bytes", key: clientadmin.TopicMaxKeyBytes, keptBySet: true},
		{flag: "retention", key: clientadmin.TopicRetention},
		{flag: "retention-bytes", key: clientadmin.TopicRetentionBytes},
		{flag: "retention-unread", key: clientadmin.TopicRetentionUnread},
	}
	groupSettings = []setting{
		{flag: "handover", key: clientadmin.GroupHandover, keptBySet: true},
		{flag: "idle-expiry", key: clientadmin.GroupIdleExpiry, keptBySet: true},
		{flag: "lease", key: clientadmin.GroupLease},
		{flag: "max-age", key: clientadmin.GroupMaxAge, keptBySet: true},
		{flag: "max-attempts", key: clientadmin.GroupMaxAttempts},
		{flag: "max-in-flight", key: clientadmin.GroupMaxInFlight, keptBySet: true},
		{flag: "max-members", key: clientadmin.GroupMaxMembers, keptBySet: true},
		{flag: "max-rate", key: clientadmin.GroupMaxRatePerMinute, keptBySet: true},
		{flag: "ordered", key: clientadmin.GroupOrdered},
		{flag: "retry", key: clientadmin.GroupRetry},
		{flag: "strategy", key: clientadmin.GroupStrategy},
		{flag: "tags", key: clientadmin.GroupTags, keptBySet: true},
	}
)

func flagNames(settings []setting) (names []string) {
	for _, s := range settings {
		names = append(names, s.flag)
	}
	return names
}

// flagOf returns the flag of the setting with a JSON key.
func flagOf(settings []setting, key string) string {
	return settings[slices.IndexFunc(settings, func(s setting) bool { return string(s.key) == key })].flag
}

// changedFlags compares two JSON objects of package metadata, and returns the flags of the settings that differ.
func changedFlags(settings []setting, before, after []byte) (flags []string) {
	var was, now namedSettings
	_, _ = json.Unmarshal(before, &was), json.Unmarshal(after, &now) // package metadata writes valid JSON
	for _, s := range settings {
		if !bytes.Equal(was[s.key], now[s.key]) {
			flags = append(flags, s.flag)
		}
	}
	return flags
}

// namedSettings are the settings given on a command line, by key.
type namedSettings map[clientadmin.Setting]json.RawMessage

// nameSettings returns the settings that are set in a clientadmin.TopicSettings or GroupSettings.
func nameSettings(settings json.Marshaler) (named namedSettings, err error) {
	text, err := settings.MarshalJSON()
	if err == nil {
		err = json.Unmarshal(text, &named)
	}
	return named, err
}

// ifGiven returns a pointer to the value of a flag, or nil if the flag was not given.
func ifGiven[T any](f *pflag.FlagSet, flag string, value T) *T {
	if !f.Changed(flag) {
		return nil
	}
	return &value
}

// json returns nil if there are none.
func (s namedSettings) json() ([]byte, error) {
	if len(s) == 0 {
		return nil, nil
	}
	return json.Marshal(s)
}

func (s namedSettings) asPatch() metadata.Patch {
	patch := metadata.Patch{}
	for key, value := range s {
		patch[string(key)] = value
	}
	return patch
}

// settingRow is the result of the set and update commands.
type settingRow struct {
	Result string `json:"result"` // set or updated
}

// replaceSettings runs set, and reports each omitted setting that changed. Defaults depend on the broker's
// configuration, so it compares the values before and after. group is empty for a topic.
func replaceSettings(ctx context.Context, inv *invocation.Invocation, f *pflag.FlagSet, all []setting,
	topic, group string, set func(context.Context, *client.Client) error) error {
	var before, after map[clientadmin.Setting]string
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
			inv.Note("--%s was reset from %s to %s; %s", s.flag, before[s.key], cmp.Or(after[s.key], "none"), advice)
		}
	}
	return invocation.PrintRow(inv, settingRow{"set"})
}

// currentSettings returns the settings in effect by key, written as flag values, or nil if the admin port does not
// report them.
func currentSettings(ctx context.Context, inv *invocation.Invocation,
	topic, group string) map[clientadmin.Setting]string {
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

func topicFlagValues(t *stat.Topic) map[clientadmin.Setting]string {
	values := map[clientadmin.Setting]string{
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

func groupFlagValues(g *admin.Group) map[clientadmin.Setting]string {
	var durations struct {
		Lease  uint64   `json:"lease_ms"`
		Delays []uint64 `json:"retry_delays_ms"`
	}
	if json.Unmarshal(g.Settings, &durations) != nil {
		return nil
	}
	values := map[clientadmin.Setting]string{}
	for key, raw := range settingsOf(g) {
		values[clientadmin.Setting(key)] = plain(raw)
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
