package enginetest

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
)

const CompactEagerly = `{"compact":true,"compact_max_lag_ms":1}`

func NamedValue(topic string, key int) []byte {
	return fmt.Appendf(nil, "value of %s%01000d", topic, key)
}

func CompactionStats(t testing.TB, e *engine.Engine, topic string) (none coord.CompactionStats) {
	if e == nil {
		return none
	}
	s, err := e.Stats(t.Context(), coord.Query{Topics: true, Topic: topic})
	if err != nil || len(s.Coord.Topics) == 0 || s.Coord.Topics[0].Compaction == nil {
		return none
	}
	return *s.Coord.Topics[0].Compaction
}
