package admin

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"
)

func TestPatch_TellsUnsetFromZero(t *testing.T) {
	for _, c := range []struct {
		settings json.Marshaler
		reset    []Setting
		want     string
	}{
		{TopicSettings{}, nil, `{}`},
		{GroupSettings{}, []Setting{GroupLease, GroupLease}, `{"lease_ms":null}`},
		{TopicSettings{Retention: new(time.Duration(0)), Index: new(false), Kafka: map[string]string{}}, nil,
			`{"index":false,"kafka":{},"retention_ms":0}`},
		{GroupSettings{Tags: []string{}, RetryDelays: []time.Duration{}, Paused: new(false)}, nil,
			`{"paused":false,"retry":[],"tags":[]}`},
		// Rounded to 0, these would mean no limit.
		{GroupSettings{MaxAge: new(time.Nanosecond), IdleExpiry: new(-time.Nanosecond)}, nil,
			`{"idle_expiry_ms":-1,"max_age_ms":1}`},
		{TopicSettings{Retention: new(time.Duration(math.MaxInt64))}, nil, `{"retention_ms":9223372036855}`},
	} {
		if got, err := encodePatch(c.settings, c.reset); err != nil || string(got) != c.want {
			t.Errorf("got %s, %v; want %s", got, err, c.want)
		}
	}
}

func TestPatch_RefusesContradictions(t *testing.T) {
	both := GroupSettings{Retry: RetryRocketMQ, RetryDelays: []time.Duration{time.Second}}
	if _, err := encodePatch(both, nil); err == nil || !strings.Contains(err.Error(), "RetryDelays") {
		t.Errorf("two schedules: %v", err)
	}
	_, err := encodePatch(TopicSettings{Index: new(false)}, []Setting{TopicIndex})
	if err == nil || !strings.Contains(err.Error(), "index is both") {
		t.Errorf("set and reset: %v", err)
	}
}

func TestTopicSettings_ReadWhatKafkaClientsAndNewerBrokersWrite(t *testing.T) {
	var s TopicSettings
	text := `{"future":1,"kafka":{"max.compaction.lag.ms":"9223372036854775807","segment.ms":"5"}}`
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	if s.CompactMaxLag == nil || s.CompactMaxLag.Hours() < 200*365*24 || len(s.Kafka) != 1 || s.CompactMinLag != nil {
		t.Errorf("%+v", s)
	}
}
