package admin

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// TopicSettings are the settings of a topic. A nil or zero field is not set. Durations are rounded up to milliseconds.
type TopicSettings struct {
	// Durability applies to publishes that request none. The default is client.DurabilityQuorum.
	Durability client.Durability
	// Retention is the age at which messages are removed. It is at least a second, or 0, the default, to keep them
	// forever. For a dead-letter topic, 0 means the broker's dlq_retention_ms.
	Retention *time.Duration
	// RetentionBytes removes the oldest messages of a partition beyond this size. The default, 0, is no limit.
	RetentionBytes *uint64
	// RetentionUnread says whether retention waits for consumer groups. The default is UnreadKeep.
	RetentionUnread Unread
	// Index indexes messages by key and id, for client.Client.Find.
	Index *bool
	// Compact keeps only the newest message of each key.
	Compact *bool
	// CompactMinLag is how long a message is kept before it may be compacted. The default is 0.
	CompactMinLag *time.Duration
	// CompactMaxLag is how old an uncompacted message may get before a compaction starts. The default and maximum is a
	// day.
	CompactMaxLag *time.Duration
	// CompactTombstone is how long the tombstone of a deleted key is kept. The default is a day.
	CompactTombstone *time.Duration
	// KeyHash maps keys to partitions. The default is client.KeyHashFNV1a. It cannot be changed.
	KeyHash *client.KeyHash
	// MaxKeyBytes is the longest key from Kafka producers, from 255, the default, to 65,535. It cannot be lowered.
	MaxKeyBytes *int
	// Kafka has the Kafka topic configs by name. Unless it is nil, an update replaces all of them. That includes the
	// three durations of compaction, which the broker stores as Kafka configs.
	Kafka map[string]string
}

// The settings of a topic, for UpdateTopic to reset.
const (
	TopicDurability       Setting = "durability"
	TopicRetention        Setting = "retention_ms"
	TopicRetentionBytes   Setting = "retention_bytes"
	TopicRetentionUnread  Setting = "retention_unread"
	TopicIndex            Setting = "index"
	TopicCompact          Setting = "compact"
	TopicCompactMinLag    Setting = "compact_min_lag_ms"
	TopicCompactMaxLag    Setting = "compact_max_lag_ms"
	TopicCompactTombstone Setting = "compact_tombstone_ms"
	TopicMaxKeyBytes      Setting = "max_key_bytes"
	TopicKafka            Setting = "kafka"
)

// Unread says what retention does with messages that a consumer group has not finished.
type Unread string

// The values of TopicSettings.RetentionUnread.
const (
	UnreadKeep   Unread = "keep"
	UnreadDelete Unread = "delete" // it needs Retention or RetentionBytes
)

type topicJSON struct {
	Durability       string            `json:"durability,omitzero"`
	Retention        *millis           `json:"retention_ms,omitzero"`
	RetentionBytes   *uint64           `json:"retention_bytes,omitzero"`
	RetentionUnread  Unread            `json:"retention_unread,omitzero"`
	Index            *bool             `json:"index,omitzero"`
	Compact          *bool             `json:"compact,omitzero"`
	CompactMinLag    *millis           `json:"compact_min_lag_ms,omitzero"`
	CompactMaxLag    *millis           `json:"compact_max_lag_ms,omitzero"`
	CompactTombstone *millis           `json:"compact_tombstone_ms,omitzero"`
	KeyHash          *client.KeyHash   `json:"key_hash,omitzero"`
	MaxKeyBytes      *int              `json:"max_key_bytes,omitzero"`
	Kafka            map[string]string `json:"kafka,omitzero"`
}

// MarshalJSON returns the settings that are set, in the form that package client and the HTTP API take.
func (s TopicSettings) MarshalJSON() ([]byte, error) {
	j := topicJSON{
		Retention: (*millis)(s.Retention), RetentionBytes: s.RetentionBytes, RetentionUnread: s.RetentionUnread,
		Index: s.Index, Compact: s.Compact, CompactMinLag: (*millis)(s.CompactMinLag),
		CompactMaxLag: (*millis)(s.CompactMaxLag), CompactTombstone: (*millis)(s.CompactTombstone),
		KeyHash: s.KeyHash, MaxKeyBytes: s.MaxKeyBytes, Kafka: s.Kafka,
	}
	if s.Durability != client.DurabilityTopic {
		j.Durability = s.Durability.String()
	}
	return json.Marshal(j)
}

// UnmarshalJSON is the inverse of MarshalJSON. It ignores the settings of newer brokers.
func (s *TopicSettings) UnmarshalJSON(text []byte) error {
	var j topicJSON
	if err := json.Unmarshal(text, &j); err != nil {
		return fmt.Errorf("topic settings: %w", err)
	}
	durability, err := parseDurability(j.Durability)
	if err != nil {
		return err
	}
	j.extractCompactionDurations()
	*s = TopicSettings{
		Durability: durability, Retention: (*time.Duration)(j.Retention), RetentionBytes: j.RetentionBytes,
		RetentionUnread: j.RetentionUnread, Index: j.Index, Compact: j.Compact,
		CompactMinLag: (*time.Duration)(j.CompactMinLag), CompactMaxLag: (*time.Duration)(j.CompactMaxLag),
		CompactTombstone: (*time.Duration)(j.CompactTombstone), MaxKeyBytes: j.MaxKeyBytes, Kafka: j.Kafka,
		KeyHash: j.KeyHash,
	}
	return nil
}

func parseDurability(name string) (client.Durability, error) {
	for _, d := range []client.Durability{client.DurabilityMemory, client.DurabilityLocal, client.DurabilityQuorum} {
		if name == d.String() {
			return d, nil
		}
	}
	if name != "" {
		return 0, fmt.Errorf("topic settings: durability is %.32q: use memory, local or quorum", name)
	}
	return client.DurabilityTopic, nil
}

// extractCompactionDurations moves the durations of compaction out of the Kafka configs, where the broker reports them.
func (j *topicJSON) extractCompactionDurations() {
	for config, field := range map[string]**millis{
		"min.compaction.lag.ms": &j.CompactMinLag,
		"max.compaction.lag.ms": &j.CompactMaxLag,
		"delete.retention.ms":   &j.CompactTombstone,
	} {
		if ms := new(millis); *field == nil && ms.UnmarshalJSON([]byte(j.Kafka[config])) == nil {
			*field = ms
			delete(j.Kafka, config)
			if len(j.Kafka) == 0 {
				j.Kafka = nil
			}
		}
	}
}
