package enginetest

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/protocol"
)

const MonthMs = 30 * 86_400_000

func DelayedPub(topic uint16, value string, delayMs uint32) protocol.Pub {
	return protocol.Pub{TopicID: topic, Value: []byte(value), Flags: protocol.PubFlagDelay, DelayMs: delayMs}
}

// TimerStored returns how many delayed messages of a topic are in the timer store.
func TimerStored(t *testing.T, e *engine.Engine, topic string) uint64 {
	s, err := e.Stats(t.Context(), coord.Query{Topics: true, Topic: topic})
	if err != nil || len(s.Coord.Topics) == 0 {
		return 0
	}
	return s.Coord.Topics[0].TimerStored
}
