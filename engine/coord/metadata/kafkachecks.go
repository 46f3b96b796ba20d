package metadata

import "github.com/mortarmq/mortarmq/internal/feature"

// predatesKafkaChecksBit is set in a snapshot's epoch of creation if the topic has Topic.predatesKafkaChecks.
const predatesKafkaChecksBit = 1 << 31

// SkipsKafkaChecks reports whether t takes two kinds of records from Kafka producers that Kafka refuses by default:
// those far in the future, and those without a key if it is compacted. Topics from before the level of
// feature.KafkaChecks do, because their producers may rely on it.
func (s *State) SkipsKafkaChecks(t *Topic) bool { return t.predatesKafkaChecks || !s.hasKafkaChecks() }

func (s *State) hasKafkaChecks() bool {
	return feature.Level(s.FeatureLevel()) >= feature.KafkaChecks.Level
}

// exemptTopicsFromKafkaChecks is called before the feature level rises to level.
func (s *State) exemptTopicsFromKafkaChecks(level uint16) {
	if s.hasKafkaChecks() || feature.Level(level) < feature.KafkaChecks.Level {
		return
	}
	for _, t := range s.Topics() {
		t.predatesKafkaChecks = true
	}
}

func (t *Topic) encodeCreatedEpoch() uint32 {
	if t.predatesKafkaChecks {
		return t.CreatedEpoch | predatesKafkaChecksBit
	}
	return t.CreatedEpoch
}

func (t *Topic) decodeCreatedEpoch(field uint32) {
	t.CreatedEpoch, t.predatesKafkaChecks = field&^predatesKafkaChecksBit, field&predatesKafkaChecksBit != 0
}
