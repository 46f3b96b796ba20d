package kafka

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/engine/metadata"
)

// The topic configs that have an effect.
const (
	retentionMs     = "retention.ms"
	retentionBytes  = "retention.bytes"
	maxMessageBytes = "max.message.bytes"
	cleanupPolicy   = "cleanup.policy"
)

// inertConfigs are Kafka's other topic configs. They are stored and reported back, because tools insist on that, but change nothing.
var inertConfigs = []string{
	"compression.gzip.level", "compression.lz4.level", "compression.type", "compression.zstd.level", "delete.retention.ms", "file.delete.delay.ms",
	"flush.messages", "flush.ms", "follower.replication.throttled.replicas", "index.interval.bytes", "leader.replication.throttled.replicas",
	"local.retention.bytes", "local.retention.ms", "max.compaction.lag.ms", "message.downconversion.enable", "message.format.version",
	"message.timestamp.after.max.ms", "message.timestamp.before.max.ms", "message.timestamp.difference.max.ms", "message.timestamp.type",
	"min.cleanable.dirty.ratio", "min.compaction.lag.ms", "min.insync.replicas", "preallocate", "remote.log.copy.disable",
	"remote.log.delete.on.disable", "remote.storage.enable", "segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms",
	"unclean.leader.election.enable",
}

// configs are the Kafka configs that are set on a topic.
type configs map[string]string

// configsOf is the reverse of applyTo. Retention may also have been set natively.
func configsOf(s metadata.TopicSettings) configs {
	c := configs(s.Kafka.Map())
	for name, limit := range map[string]uint64{retentionMs: s.Retention.Ms, retentionBytes: s.Retention.Bytes} {
		if limit > 0 {
			c[name] = strconv.FormatUint(limit, 10)
		}
	}
	return c
}

// set restores the default if value is nil.
func (c configs) set(name string, value *string) {
	if delete(c, name); value != nil {
		c[name] = strings.TrimSpace(*value)
	}
}

func splitList(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' })
}

// applyTo checks c and replaces the retention and the Kafka configs in s.
func (c configs) applyTo(s *metadata.TopicSettings) (err error) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if err := checkConfig(name, c[name]); err != nil {
			return err
		}
	}
	stored := maps.Clone(c)
	// Nothing is compacted, so a topic that is only to be compacted keeps everything.
	policy, named := c[cleanupPolicy]
	deletes := !named || slices.Contains(splitList(policy), "delete")
	limit := func(name string, least, most int64) uint64 {
		n, err := strconv.ParseInt(c[name], 10, 64)
		if err != nil || !deletes || n < 0 || n > most {
			return 0
		}
		delete(stored, name)
		return uint64(max(n, least))
	}
	r := &s.Retention
	r.Ms, r.Bytes = limit(retentionMs, metadata.MinRetentionMs, metadata.MaxRetentionMs), limit(retentionBytes, 1, metadata.MaxRetentionBytes)
	r.Unread = r.Unread && r.Limited()
	s.Kafka, err = metadata.NewKafkaConfigs(stored)
	return err
}

func checkConfig(name, value string) error {
	n, err := strconv.ParseInt(value, 10, 64)
	switch name {
	case retentionMs, retentionBytes:
		if err != nil || n < -1 {
			return fmt.Errorf("%s is %.40q: use a whole number, or -1 for no limit", name, value)
		}
	case maxMessageBytes:
		if err != nil || n < 0 {
			return fmt.Errorf("%s is %.40q: use a number of bytes", name, value)
		}
	case cleanupPolicy:
		if slices.ContainsFunc(splitList(value), func(p string) bool { return p != "delete" && p != "compact" }) {
			return fmt.Errorf("%s is %.40q: use delete, compact or both", name, value)
		}
	default:
		if !slices.Contains(inertConfigs, name) {
			return fmt.Errorf("%.80q is not a Kafka topic config", name)
		}
	}
	return nil
}

// inert returns the names of the configs in c that do not do what they do in Kafka.
func (c configs) inert() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if slices.Contains(inertConfigs, name) || name == cleanupPolicy && strings.Contains(c[name], "compact") {
			names = append(names, name)
		}
	}
	return names
}
