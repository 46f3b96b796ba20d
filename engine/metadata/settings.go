package metadata

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// TopicSettings are what DECLARE may set beside the partition count. The zero value stands for the defaults.
type TopicSettings struct {
	// Durability is what a publish gets that does not ask for one; DurabilityTopic (0) means quorum.
	Durability protocol.Durability
	// Retention applies only if Deletes reports true.
	Retention Retention
	// Index keeps an index by key and message id.
	Index bool
	// MaxKeyBytes is 0 unless the topic allows keys above protocol.MaxKeyLen; see KeyLimit.
	MaxKeyBytes uint16
	Kafka       KafkaConfigs
	Compaction  Compaction
	Import      Import
}

// Retention says for how long a topic's messages are kept. The zero value keeps all of them forever.
type Retention struct {
	// Ms is the age in milliseconds after which a message may be removed, and Bytes the size to keep of each partition;
	// 0 means no limit. Messages beyond either limit are removed, in whole files.
	Ms, Bytes uint64
	// Unread allows removing messages that a group has not finished. Otherwise they are kept until it has.
	Unread bool
}

// Limited reports whether messages are removed at all.
func (r Retention) Limited() bool { return r.Ms > 0 || r.Bytes > 0 }

// UnreadText says what happens to messages that a group has yet to finish, "keep" or "delete"; it is empty where
// nothing is removed.
func (r Retention) UnreadText() string {
	switch {
	case !r.Limited():
		return ""
	case r.Unread:
		return unreadDelete
	default:
		return unreadKeep
	}
}

// Bounds of a retention.
const (
	// MinRetentionMs is the shortest time; MaxRetentionMs, a hundred years, keeps sums within range.
	MinRetentionMs = 1000
	MaxRetentionMs = 100 * 365 * 24 * 3600 * 1000
	// MaxRetentionBytes is more than any disk has.
	MaxRetentionBytes = 1 << 60
)

// topicSettingsJSON is the JSON form; keys are sorted, defaults left out, so that the encoding is canonical.
type topicSettingsJSON struct {
	compactionJSON
	Durability      string            `json:"durability,omitempty"`
	Import          *importJSON       `json:"import,omitempty"`
	Index           bool              `json:"index,omitempty"`
	Kafka           map[string]string `json:"kafka,omitempty"`
	MaxKeyBytes     int               `json:"max_key_bytes,omitempty"`
	RetentionBytes  uint64            `json:"retention_bytes,omitempty"`
	RetentionMs     uint64            `json:"retention_ms,omitempty"`
	RetentionUnread string            `json:"retention_unread,omitempty"`
}

var topicKeys = []string{
	"compact", "compact_max_lag_ms", "compact_min_lag_ms", "compact_tombstone_ms",
	"durability", importKey, "index", "kafka", "max_key_bytes", "retention_bytes", "retention_ms", "retention_unread",
}

// ParseTopicSettings reads the JSON object of a DECLARE's settings tail. Unknown keys are refused. The error wraps
// protocol.CodeInvalidTopic.
func ParseTopicSettings(b []byte) (TopicSettings, error) { return parseRequested(b, "") }

// parseRequested is ParseTopicSettings for a topic that has the Kafka configs current.
func parseRequested(b []byte, current KafkaConfigs) (TopicSettings, error) {
	s, err := parseTopicSettings(b, func(j *topicSettingsJSON) error { return j.normalizeRequested(current) })
	if _, tooLong := s.storedForm(); tooLong != nil {
		return TopicSettings{}, fmt.Errorf("topic settings: %w: %w", tooLong, protocol.CodeInvalidTopic)
	}
	return s, err
}

// parseTopicSettings decodes b, lets convert rewrite the result, and checks it.
func parseTopicSettings(b []byte, convert func(*topicSettingsJSON) error) (TopicSettings, error) {
	var s TopicSettings
	var j topicSettingsJSON
	err := parseObject(b, &j, topicKeys...)
	if err == nil {
		j.moveCompactionTimes()
		err = convert(&j)
	}
	if err != nil {
		return s, fmt.Errorf("topic settings: %w: %w", err, protocol.CodeInvalidTopic)
	}
	switch j.Durability {
	case "":
	case "memory":
		s.Durability = protocol.DurabilityMemory
	case "local":
		s.Durability = protocol.DurabilityLocal
	case "quorum":
		// The default has one representation only, or equal settings would compare as different.
	default:
		return s, fmt.Errorf("topic settings: durability is %q: use memory, local or quorum: %w", j.Durability, protocol.CodeInvalidTopic)
	}
	s.Index, s.Compaction = j.Index, j.compaction()
	s.Retention = Retention{Ms: j.RetentionMs, Bytes: j.RetentionBytes, Unread: j.RetentionUnread == unreadDelete}
	if err := cmp.Or(j.checkRetention(), s.readKafka(&j), s.readImport(j.Import)); err != nil {
		return TopicSettings{}, fmt.Errorf("topic settings: %w: %w", err, protocol.CodeInvalidTopic)
	}
	return s, nil
}

// Inherit is GroupSettings.Inherit for a topic.
func (s TopicSettings) Inherit(current TopicSettings, named Patch) TopicSettings {
	if named["index"] == nil {
		s.Index = current.Index
	}
	if named[importKey] == nil {
		s.Import = current.Import
	}
	if named["compact"] == nil {
		s.Compaction = current.Compaction
	}
	return s.inheritKafka(current, named).withCompactionTimes(s, named)
}

// The values of retention_unread.
const (
	unreadKeep   = "keep"
	unreadDelete = "delete"
)

func (j *topicSettingsJSON) checkRetention() error {
	switch {
	case j.RetentionMs != 0 && (j.RetentionMs < MinRetentionMs || j.RetentionMs > MaxRetentionMs):
		return fmt.Errorf("retention_ms is %d: use %d to %d, or 0 for no limit", j.RetentionMs, MinRetentionMs, int64(MaxRetentionMs))
	case j.RetentionBytes > MaxRetentionBytes:
		return fmt.Errorf("retention_bytes is %d: use at most %d, or 0 for no limit", j.RetentionBytes, int64(MaxRetentionBytes))
	case j.RetentionUnread != "" && j.RetentionUnread != unreadKeep && j.RetentionUnread != unreadDelete:
		return fmt.Errorf("retention_unread is %q: use %s or %s", j.RetentionUnread, unreadKeep, unreadDelete)
	case j.RetentionUnread == unreadDelete && j.RetentionMs == 0 && j.RetentionBytes == 0:
		return errors.New("retention_unread needs retention_ms or retention_bytes")
	}
	return nil
}

// EffectiveDurability is the durability that applies, never DurabilityTopic.
func (s TopicSettings) EffectiveDurability() protocol.Durability {
	if s.Durability == protocol.DurabilityTopic {
		return protocol.DurabilityQuorum
	}
	return s.Durability
}

// AppendJSON appends the canonical JSON form.
func (s TopicSettings) AppendJSON(dst []byte) []byte {
	j := topicSettingsJSON{Index: s.Index, RetentionBytes: s.Retention.Bytes, RetentionMs: s.Retention.Ms}
	if d := s.Durability; d == protocol.DurabilityMemory || d == protocol.DurabilityLocal {
		j.Durability = d.String()
	}
	j.Kafka, j.MaxKeyBytes = s.Kafka.Map(), int(s.MaxKeyBytes)
	j.compactionJSON, j.Import = s.Compaction.json(), s.Import.json()
	if s.Retention.Unread {
		j.RetentionUnread = unreadDelete
	}
	b, err := json.Marshal(&j)
	if err != nil {
		panic("metadata: settings of strings and numbers can't be encoded: " + err.Error())
	}
	return append(dst, b...)
}

// parseObject decodes one JSON object into v, and refuses keys that are not in known. Unlike encoding/json, it compares
// them case-sensitively.
func parseObject(b []byte, v any, known ...string) error {
	var raw map[string]json.RawMessage
	dec := json.NewDecoder(bytes.NewReader(b))
	if err := dec.Decode(&raw); err != nil {
		return fmt.Errorf("not a JSON object: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the JSON object")
	}
	if raw == nil {
		return errors.New("not a JSON object: null")
	}
	var unknown []string
	for key := range raw {
		if !slices.Contains(known, key) {
			unknown = append(unknown, key)
		}
	}
	if len(unknown) > 0 {
		slices.Sort(unknown)
		listed := slices.DeleteFunc(slices.Clone(known), func(key string) bool { return key == importKey })
		return fmt.Errorf("unknown key: %s (known: %s)", strings.Join(unknown, ", "), strings.Join(listed, ", "))
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("a value has the wrong type: %w", err)
	}
	return nil
}
