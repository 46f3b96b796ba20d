package stat

import "testing"

func TestKafkaTopic_AnUnknownStartHidesNoLagAndIsNoZero(t *testing.T) {
	topic := KafkaTopic{Partitions: []KafkaPartition{{StartUnknown: true}, {LagMs: new(int64)}}}
	if ms := topic.LagMs(); ms != nil {
		t.Errorf("the time lag is %d, want none", *ms)
	}
	*topic.Partitions[1].LagMs = 7
	if ms := topic.LagMs(); ms == nil || *ms != 7 {
		t.Errorf("the time lag is %v, want 7", ms)
	}
}
