package metadata

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// A topic's retention limits are held only in TopicSettings.Retention. Kafka's retention.ms and retention.bytes are
// aliases, and stay in TopicSettings.Kafka only with a value that means "no limit". As in Kafka, the limits are kept
// but dormant while cleanup.policy lacks "delete".
//
// Brokers of feature level 2 apply the native limits whatever the policy. The stored form therefore keeps dormant
// limits under their Kafka names, where those brokers report them and delete nothing.

// storedUnreadKey stands for retention_unread=delete among the stored Kafka configs of a topic with dormant limits.
const storedUnreadKey = "mortarmq.retention.unread"

// Deletes reports whether the topic's cleanup.policy lets retention remove messages.
func (s TopicSettings) Deletes() bool { return s.Kafka == "" || policyDeletes(s.Kafka.Map()) }

func policyDeletes(configs map[string]string) bool {
	policy, named := configs[ConfigCleanupPolicy]
	return !named || strings.Contains(policy, "delete")
}

// AllKafkaConfigs returns every Kafka config that is set, retention included, in a new map.
func (s TopicSettings) AllKafkaConfigs() map[string]string {
	configs := s.Kafka.Map()
	if s.Retention.Ms > 0 {
		configs[ConfigRetentionMs] = strconv.FormatUint(s.Retention.Ms, 10)
	}
	if s.Retention.Bytes > 0 {
		configs[ConfigRetentionBytes] = strconv.FormatUint(s.Retention.Bytes, 10)
	}
	return configs
}

// WithKafkaConfigs is the reverse of AllKafkaConfigs: it validates configs and replaces the retention limits and the
// Kafka configs with them.
func (s TopicSettings) WithKafkaConfigs(configs map[string]string) (TopicSettings, error) {
	j := topicSettingsJSON{Kafka: maps.Clone(configs)}
	err := j.normalizeRequested(s.Kafka)
	if err == nil {
		s.Retention.Ms, s.Retention.Bytes = j.RetentionMs, j.RetentionBytes
		s.Retention.Unread = s.Retention.Unread && s.Retention.Limited()
		s.Kafka, err = NewKafkaConfigs(j.Kafka)
	}
	if err == nil {
		_, err = s.storedForm()
	}
	return s, err
}

// retentionLimit is a retention limit under both of its names.
type retentionLimit struct {
	nativeKey, kafkaKey string
	value               *uint64
	minimum, maximum    int64
}

func (j *topicSettingsJSON) retentionLimits() []retentionLimit {
	return []retentionLimit{
		{"retention_ms", ConfigRetentionMs, &j.RetentionMs, MinRetentionMs, MaxRetentionMs},
		{"retention_bytes", ConfigRetentionBytes, &j.RetentionBytes, 1, MaxRetentionBytes},
	}
}

// valueIn returns the limit that configs set, or 0 for none.
func (l retentionLimit) valueIn(configs map[string]string) uint64 {
	n, err := strconv.ParseInt(configs[l.kafkaKey], 10, 64)
	if err != nil || n < 0 || n > l.maximum {
		return 0
	}
	return uint64(max(n, l.minimum))
}

// normalizeRequested validates the Kafka configs of a request and moves their retention limits to the native keys.
func (j *topicSettingsJSON) normalizeRequested(current KafkaConfigs) error {
	if err := checkConfigs(j.Kafka, current); err != nil {
		return err
	}
	for _, l := range j.retentionLimits() {
		n := l.valueIn(j.Kafka)
		if n != 0 && *l.value != 0 && n != *l.value {
			return fmt.Errorf("%s is %d and %s is %d, but they are one setting: give only one", l.nativeKey, *l.value,
				l.kafkaKey, n)
		}
		*l.value = cmp.Or(*l.value, n)
		if *l.value != 0 {
			delete(j.Kafka, l.kafkaKey)
		}
	}
	return nil
}

// normalizeStored converts the stored form, which earlier versions could leave contradictory. It never puts a limit
// into force that was not in force before.
func (j *topicSettingsJSON) normalizeStored() error {
	dormant := !policyDeletes(j.Kafka)
	for _, l := range j.retentionLimits() {
		n := l.valueIn(j.Kafka)
		if dormant {
			*l.value = cmp.Or(*l.value, n)
		}
		if n != 0 || *l.value != 0 {
			delete(j.Kafka, l.kafkaKey)
		}
	}
	if j.Kafka[storedUnreadKey] == unreadDelete && dormant && j.RetentionMs|j.RetentionBytes != 0 {
		j.RetentionUnread = unreadDelete
	}
	delete(j.Kafka, storedUnreadKey)
	if n, err := strconv.ParseInt(j.Kafka[ConfigMaxMessageBytes], 10, 64); err == nil && n > protocol.MaxBatchLen {
		j.Kafka[ConfigMaxMessageBytes] = strconv.Itoa(protocol.MaxBatchLen) // the limit that has always applied
	}
	return nil
}

// storedForm returns the settings as they are stored. It fails if dormant limits do not fit among the Kafka configs.
func (s TopicSettings) storedForm() (TopicSettings, error) {
	if !s.Retention.Limited() || s.Deletes() {
		return s, nil
	}
	configs := s.AllKafkaConfigs()
	if s.Retention.Unread {
		configs[storedUnreadKey] = unreadDelete
	}
	kafka, err := NewKafkaConfigs(configs)
	if err == nil {
		s.Kafka, s.Retention = kafka, Retention{}
	}
	return s, err
}

// storedJSON returns the encoding for mutations and snapshots.
func (s TopicSettings) storedJSON() []byte {
	s, _ = s.storedForm() // on an error, s is unchanged; requests with such settings are refused earlier
	return s.AppendJSON(nil)
}

// withoutLimitsOf clears the limits that p names as Kafka configs, so that a patch decides under either name.
func (s TopicSettings) withoutLimitsOf(p Patch) TopicSettings {
	var patched map[string]string
	_ = json.Unmarshal(p["kafka"], &patched) // parsing the merged settings reports a wrong type
	if _, named := patched[ConfigRetentionMs]; named {
		s.Retention.Ms = 0
	}
	if _, named := patched[ConfigRetentionBytes]; named {
		s.Retention.Bytes = 0
	}
	return s
}

// checkDormantLimits refuses a patch that would put dormant limits into force only because it leaves out
// cleanup.policy.
func (s TopicSettings) checkDormantLimits(merged TopicSettings, p Patch) error {
	_, named := merged.Kafka.Map()[ConfigCleanupPolicy]
	if s.Deletes() || named || !merged.Retention.Limited() || p.NamesRetention() {
		return nil
	}
	return fmt.Errorf("the new Kafka configs lack %[1]s, so retention would start to remove messages: "+
		"keep %[1]s as %[2]q, or set it to \"delete\"", ConfigCleanupPolicy, s.Kafka.Get(ConfigCleanupPolicy))
}
