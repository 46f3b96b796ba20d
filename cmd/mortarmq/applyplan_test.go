package main

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
)

func TestApply_DoesNotReportAPolicyWithoutEffectAsApplied(t *testing.T) {
	inert := metadata.TopicSettings{Kafka: "cleanup.policy=compact\n"}
	for edit, wantRisks := range map[string]int{"cleanup.policy=compact": 1, "segment.ms=5": 0} {
		plan, err := newPlan(declaredTopic{name: "t", kafka: kafkaConfigEdits{edit}}, inert)
		if risks := plan.risks(inert); err != nil || plan.after.Compacted() || len(risks) != wantRisks {
			t.Errorf("%s gives %s with the risks %v: %v", edit, plan.after.AppendJSON(nil), risks, err)
		}
	}
}

func TestApply_NamesTheKeysOfTheFileThatChangeATopic(t *testing.T) {
	declare := func(minLag string, edits ...string) declaredTopic {
		return declaredTopic{name: "t", kafka: edits, settings: namedSettings{
			"compact": []byte("true"), "compact_min_lag_ms": []byte(minLag),
		}}
	}
	created, err := newPlan(declare("60000"), metadata.TopicSettings{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		declared declaredTopic
		want     []string
	}{
		{declare("60000"), nil},
		{declare("120000"), []string{"compact-min-lag"}},
		{declare("60000", "segment.ms=5"), []string{"kafka-config"}},
	} {
		plan, err := newPlan(c.declared, created.after)
		if got := plan.effectiveKeys(created.after); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q: %v", got, c.want, err)
		}
	}
}
