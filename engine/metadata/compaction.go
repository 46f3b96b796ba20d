package metadata

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// Compaction says whether a topic keeps only the newest message of each key.
type Compaction uint8

// A topic that was compacted once keeps its gaps, and the rules that go with them.
const (
	NeverCompacted Compaction = iota
	Compacting
	CompactionStopped
)

// The Kafka configs that pace compaction. They are stored under these names, which feature level 2 can read.
const (
	ConfigMinCompactionLag = "min.compaction.lag.ms"
	ConfigMaxCompactionLag = "max.compaction.lag.ms"
	ConfigDeleteRetention  = "delete.retention.ms"
)

// compactionKeys maps the native names of the compaction times to those configs. Requests may use either name.
var compactionKeys = map[string]string{
	"compact_min_lag_ms":   ConfigMinCompactionLag,
	"compact_max_lag_ms":   ConfigMaxCompactionLag,
	"compact_tombstone_ms": ConfigDeleteRetention,
}

// MaxCompactionLagMs is the default and upper bound of CompactionTimes.MaxLagMs, and the default of TombstoneMs.
const MaxCompactionLagMs = 24 * 3600 * 1000

// CompactionTimes are a topic's effective settings, in milliseconds.
type CompactionTimes struct {
	// A message is not compacted before MinLagMs. After MaxLagMs it causes a pass.
	MinLagMs, MaxLagMs uint64
	// TombstoneMs is how long a tombstone outlives the older messages of its key.
	TombstoneMs uint64
}

// Compacted reports whether the topic may have been compacted.
func (s TopicSettings) Compacted() bool { return s.Compaction != NeverCompacted }

// CompactionTimes returns the settings that pace compaction.
func (s TopicSettings) CompactionTimes() CompactionTimes {
	get := func(config string, unset uint64) uint64 {
		if n, err := strconv.ParseUint(s.Kafka.Get(config), 10, 63); err == nil {
			return min(n, MaxRetentionMs)
		}
		return unset
	}
	return CompactionTimes{
		MinLagMs:    get(ConfigMinCompactionLag, 0),
		MaxLagMs:    min(get(ConfigMaxCompactionLag, math.MaxInt64), MaxCompactionLagMs),
		TombstoneMs: get(ConfigDeleteRetention, MaxCompactionLagMs),
	}
}

// After returns the settings that result when s is requested for a topic whose previous settings are in was.
func (s TopicSettings) After(was TopicSettings) TopicSettings {
	switch {
	case s.Compaction == Compacting:
	case was.Compacted():
		s.Compaction = CompactionStopped
	default:
		s.Compaction = NeverCompacted
	}
	configs := s.Kafka.Map()
	policy, named := configs[ConfigCleanupPolicy]
	if !named || !s.Compacted() || policy != was.Kafka.Get(ConfigCleanupPolicy) {
		return s
	}
	// A stored policy that the request leaves alone follows the setting.
	configs[ConfigCleanupPolicy] = s.effectivePolicy(was.Retention.Limited() && s.Retention.Limited())
	if kafka, err := NewKafkaConfigs(configs); err == nil { // if it is too long, ReportedKafkaConfigs corrects it
		s.Kafka = kafka
	}
	return s
}

// effectivePolicy returns the cleanup.policy that describes a topic that is or was compacted. If limited, the topic has
// retention limits that must stay as they are, in force or dormant.
func (s TopicSettings) effectivePolicy(limited bool) string {
	policy := s.Kafka.Get(ConfigCleanupPolicy)
	switch compacting := s.Compaction == Compacting; {
	case compacting == s.PolicyCompacts():
		return policy
	case compacting && s.Deletes() && (limited || policy != ""):
		return "compact,delete"
	case compacting:
		return "compact"
	case limited && !s.Deletes():
		return ""
	}
	return "delete"
}

// PolicyCompacts reports whether the stored cleanup.policy asks for compaction. That has no effect by itself.
func (s TopicSettings) PolicyCompacts() bool {
	return strings.Contains(s.Kafka.Get(ConfigCleanupPolicy), "compact")
}

// ReportedKafkaConfigs is AllKafkaConfigs with a cleanup.policy that follows the native setting.
func (s TopicSettings) ReportedKafkaConfigs() map[string]string {
	configs := s.AllKafkaConfigs()
	if s.Compacted() && s.PolicyCompacts() != (s.Compaction == Compacting) {
		configs[ConfigCleanupPolicy] = s.effectivePolicy(s.Retention.Limited())
	}
	return configs
}

// FollowPolicy starts or stops compaction if a Kafka client has changed the cleanup.policy of was. A policy that was
// stored before there was compaction thus removes nothing when another config changes.
func (s TopicSettings) FollowPolicy(was TopicSettings) TopicSettings {
	if s.Kafka.Get(ConfigCleanupPolicy) == was.ReportedKafkaConfigs()[ConfigCleanupPolicy] {
		return s
	}
	s.Compaction = NeverCompacted
	if s.PolicyCompacts() {
		s.Compaction = Compacting
	}
	return s.After(was)
}

// compactionJSON is the part of topicSettingsJSON for compaction. Only Compact is ever encoded.
type compactionJSON struct {
	Compact     *bool  `json:"compact,omitempty"`
	MinLagMs    *int64 `json:"compact_min_lag_ms,omitempty"`
	MaxLagMs    *int64 `json:"compact_max_lag_ms,omitempty"`
	TombstoneMs *int64 `json:"compact_tombstone_ms,omitempty"`
}

// moveCompactionTimes moves the times that are given under their native names to the Kafka configs.
func (j *topicSettingsJSON) moveCompactionTimes() {
	for config, ms := range map[string]*int64{
		ConfigMinCompactionLag: j.MinLagMs, ConfigMaxCompactionLag: j.MaxLagMs, ConfigDeleteRetention: j.TombstoneMs,
	} {
		if ms == nil {
			continue
		}
		if j.Kafka == nil {
			j.Kafka = map[string]string{}
		}
		j.Kafka[config] = strconv.FormatInt(*ms, 10)
	}
}

func (j *compactionJSON) compaction() Compaction {
	switch {
	case j.Compact == nil:
		return NeverCompacted
	case *j.Compact:
		return Compacting
	}
	return CompactionStopped
}

func (c Compaction) json() (j compactionJSON) {
	if c != NeverCompacted {
		j.Compact = new(c == Compacting)
	}
	return j
}

// withCompactionTimes returns s with some compaction times copied from source: those whose native keys are in named.
func (s TopicSettings) withCompactionTimes(source TopicSettings, named Patch) TopicSettings {
	configs := s.Kafka.Map()
	for key, config := range compactionKeys {
		if named[key] == nil {
			continue
		}
		if configs[config] = source.Kafka.Get(config); configs[config] == "" {
			delete(configs, config)
		}
	}
	if kafka, err := NewKafkaConfigs(configs); err == nil {
		s.Kafka = kafka
	}
	return s
}

// ErrCompactedShare refuses compaction for a spread topic.
var ErrCompactedShare = fmt.Errorf("a topic that is spread over replica groups cannot be compacted: %w",
	protocol.CodeSpreadTopic)
