package shard

import (
	"math/rand/v2"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestDueTimes_MessagesForOneTimeStayInOrder(t *testing.T) {
	const began = 1_700_000_000_000
	for _, ahead := range []uint64{10_000, 1<<20 + 3000, 86_400_000, protocol.MaxDelayMs} {
		for _, alone := range []bool{true, false} {
			var d dueTimeAssigner
			rng, now, last, previous := rand.New(rand.NewPCG(ahead, 0)), uint64(began), uint64(0), uint64(0)
			for i := range 300 {
				now += rng.Uint64N(40)
				sent := max(now-rng.Uint64N(30), began)
				ms, delay := d.assignTimestampAndDelay(now, last, uint32(began+ahead-sent), began+ahead)
				due := ms + uint64(wal.RoundDelay(delay))
				if ms < last || ms > now || due < max(previous, began+ahead) || (alone && due != began+ahead) {
					t.Fatalf("%d ms ahead: message %d is stored at %d after %d, and due at %d after %d", ahead, i, ms, last, due, previous)
				}
				if last, previous = ms, due; !alone {
					last = now // another producer's message
				}
			}
		}
	}
}

func TestDueTimes_APublisherWithAWrongClockGetsItsDelay(t *testing.T) {
	var d dueTimeAssigner
	const now = 1_700_000_000_000
	for _, dueMs := range []uint64{0, 60_000, now + 3_600_000, 1<<64 - 1} {
		if ms, delay := d.assignTimestampAndDelay(now, 0, 60_000, dueMs); ms != now || delay != 60_000 {
			t.Errorf("due time %d gives a delay of %d from %d", dueMs, delay, ms)
		}
	}
}
