package metadata

import "testing"

func TestCompaction_SettingsUnderBothNames(t *testing.T) {
	s, err := ParseTopicSettings([]byte(`{"compact":true,"compact_min_lag_ms":5,"kafka":{"delete.retention.ms":"0"}}`))
	if err != nil || s.CompactionTimes() != (CompactionTimes{5, MaxCompactionLagMs, 0}) {
		t.Fatalf("%+v, %v", s.CompactionTimes(), err)
	}
	if policy := s.ReportedKafkaConfigs()[ConfigCleanupPolicy]; policy != "compact" {
		t.Errorf("Kafka clients see the policy %q", policy)
	}
	for patch, want := range map[string]string{
		`{"compact_min_lag_ms":null}`: `{"compact":true,"kafka":{"delete.retention.ms":"0"}}`,
		`{"compact":null,"kafka":{}}`: `{"compact":false}`,
		`{"compact_tombstone_ms":9}`:  `{"compact":true,"kafka":{"delete.retention.ms":"9","min.compaction.lag.ms":"5"}}`,
	} {
		p, _ := ParseTopicPatch([]byte(patch))
		merged, err := s.Merge(p)
		if got := string(merged.After(s).AppendJSON(nil)); err != nil || got != want {
			t.Errorf("%s gives %s, %v", patch, got, err)
		}
	}

	// A program that replaces all settings may predate compaction.
	const replacement = `{"compact_max_lag_ms":7}`
	named, _ := ParseTopicPatch([]byte(replacement))
	replaced, _ := ParseTopicSettings([]byte(replacement))
	if got := replaced.Inherit(s, named); got.Compaction != Compacting || got.CompactionTimes() != (CompactionTimes{5, 7, 0}) {
		t.Errorf("replacing gives %s", got.AppendJSON(nil))
	}
	if off, _ := ParseTopicSettings([]byte(`{"compact":false}`)); off.After(TopicSettings{}).Compacted() {
		t.Error("turning compaction off has marked a topic as compacted")
	}
}
