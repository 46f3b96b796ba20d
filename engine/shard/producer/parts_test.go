package producer

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

func batchOf(count uint64) []byte {
	var b batch.Builder
	for range count {
		b.AddPlain(nil, []byte{})
	}
	return b.Finish(nil, batch.None)
}

// The follower sometimes restarts from a snapshot, even between two parts, as it may during a catch-up.
func TestReplay_JoinsThePartsOfABatchAsTheLeaderDoes(t *testing.T) {
	all := func(wal.StreamID) wal.Sequence { return 1 << 60 }
	for seed := range uint64(100) {
		random, key := rand.New(rand.NewPCG(seed, 0)), Key{wal.StreamID{Kind: wal.Messages}, KafkaBit | 7}
		leader, follower := NewDedup(MaxDedupBytes), NewDedup(MaxDedupBytes)
		next := wal.Record{Flags: wal.FlagBatch, Sequence: 1, ProducerID: key.ProducerID, ProducerSeq: 1}
		var window *Window
		for range 20 {
			next.Sequence += wal.Sequence(random.IntN(2)) // another producer's message
			first := next
			for part := range 1 + random.IntN(8) {
				count := 1 + random.Uint64N(3)
				next.Value, next.ReplFlags = batchOf(count), 0
				if part > 0 {
					next.ReplFlags = wal.ContinuesPublish
				}
				follower.Replay(key.Stream, &next)
				if random.IntN(10) == 0 {
					follower = reopened(t, follower, false)
					follower.Replay(key.Stream, &next)
				}
				next.Sequence, next.ProducerSeq = next.Last()+1, next.ProducerSeq+count
			}
			total := next.ProducerSeq - first.ProducerSeq
			window = leader.RecordBatch(window, key, first.ProducerSeq, total, first.Sequence)
			if !bytes.Equal(follower.Snapshot(all), leader.Snapshot(all)) {
				t.Fatalf("seed %d: the follower has %v, the leader %v", seed, follower.windows[key].sequenceRuns,
					window.sequenceRuns)
			}
		}
	}
}
