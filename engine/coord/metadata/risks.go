package metadata

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// Risk is a part of a change of settings that removes, skips or reorders messages.
type Risk struct {
	// Key is the JSON key of the setting.
	Key string
	// Effect is what the topic or group will do, as in "skip old messages".
	Effect string
}

// SkipsMessages reports whether the risk is that a group skips some of its messages.
func (r Risk) SkipsMessages() bool { return r.Key == "tags" || r.Key == "max_age_ms" }

// Compacts reports whether the risk is that compaction begins, or removes messages sooner.
func (r Risk) Compacts() bool { return strings.HasPrefix(r.Key, "compact") }

// lowered reports whether a limit, for which 0 means none, becomes stricter.
func lowered[T ~int64 | ~uint64](from, to T) bool { return to != 0 && (from == 0 || to < from) }

// Risks lists the changes from s to next that make the named topic remove messages which it keeps now.
func (s TopicSettings) Risks(next TopicSettings, topic string) (risks []Risk) {
	add := func(applies bool, key, effect string) {
		if applies {
			risks = append(risks, Risk{key, effect})
		}
	}
	if was, now := s.Retention, next.Retention; next.Deletes() {
		unread := ", even if a Kafka consumer group has not read them"
		if now.Unread {
			unread = ", even if a group has not finished them"
		}
		// A dead-letter topic without a limit has the broker's dlq_retention_ms, so its "forever" is the longest limit.
		inherits := was.Limited() && !now.Limited() && strings.HasPrefix(topic, protocol.DLQPrefix)
		shorter := lowered(was.Ms, now.Ms) && now.Ms < MaxRetentionMs
		add(shorter || inherits, "retention_ms", "remove messages beyond the new age limit"+unread)
		add(lowered(was.Bytes, now.Bytes), "retention_bytes", "remove messages beyond the new size limit"+unread)
		add(now.Unread && !was.Unread, "retention_unread", "remove messages that a group has not finished")
		add(now.Limited() && !s.Deletes(), "kafka", "remove messages by the limits that cleanup.policy had suspended"+unread)
	}
	if was, now := s.CompactionTimes(), next.CompactionTimes(); next.Compaction == Compacting {
		add(s.Compaction != Compacting, "compact", "remove messages that a later one with the same key has replaced")
		add(now.MinLagMs < was.MinLagMs, "compact_min_lag_ms", "remove messages sooner after they are replaced")
		add(now.TombstoneMs < was.TombstoneMs, "compact_tombstone_ms", "remove messages that are tombstones sooner")
	}
	return risks
}

// DurabilityRisks lists what a failure can lose with the durability of next, if that is weaker than the one of s.
func (s TopicSettings) DurabilityRisks(next TopicSettings) []Risk {
	switch was, now := s.EffectiveDurability(), next.EffectiveDurability(); {
	case now == protocol.DurabilityMemory && was != now:
		return []Risk{{"durability", "acknowledge a publish before it is on disk, so a crash can lose it"}}
	case now == protocol.DurabilityLocal && was == protocol.DurabilityQuorum:
		return []Risk{{"durability", "acknowledge a publish before it is replicated, so a failover can lose it"}}
	}
	return nil
}

// Risks lists the changes from s to next that make a group skip, lose or reorder messages which it has not finished.
func (s *GroupSettings) Risks(next *GroupSettings) (risks []Risk) {
	dropped := func(tag string) bool { return !slices.Contains(next.Tags, tag) }
	if len(next.Tags) > 0 && (len(s.Tags) == 0 || slices.ContainsFunc(s.Tags, dropped)) {
		risks = append(risks, Risk{"tags", "skip messages with other tags"})
	}
	if lowered(s.MaxAge, next.MaxAge) {
		risks = append(risks, Risk{"max_age_ms", "skip older messages"})
	}
	if lowered(s.IdleExpiry, next.IdleExpiry) {
		risks = append(risks, Risk{"idle_expiry_ms", "be deleted with its position when it is idle"})
	}
	if s.ByPartition() && !next.Ordered {
		risks = append(risks, Risk{"ordered", "no longer be ordered, so a key's later messages can overtake a retry"})
	}
	return risks
}
