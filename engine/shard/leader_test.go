package shard

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/wal"
)

// The estimate settles where one round in fifty takes longer, and rises when more of them do.
func TestCommitLatency_FollowsTheSlowRounds(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var l commitLatencyEstimator
	settled := func(slow float64) time.Duration {
		sum := time.Duration(0)
		for i := range 20_000 {
			d := time.Millisecond/2 + time.Duration(rng.Int64N(int64(time.Millisecond)))
			if rng.Float64() < slow {
				d = 20 * time.Millisecond
			}
			l.add(d)
			if i >= 10_000 {
				sum += l.get()
			}
		}
		return sum / 10_000
	}
	few := settled(0.001)
	if few < time.Millisecond || few > 2*time.Millisecond {
		t.Errorf("with one slow round of a thousand the estimate is %v, the 98th percentile near 1.5 ms", few)
	}
	if many := settled(0.1); many < 5*few {
		t.Errorf("with every tenth round slow the estimate is %v, and was %v", many, few)
	}
	if again := settled(0.001); again > 2*time.Millisecond {
		t.Errorf("when the slow rounds are over the estimate is %v", again)
	}
}

// A message that was uncommitted when its leader stepped down may never commit, and another one may get its sequence. A
// node whose disk has failed is not reopened, so it would otherwise keep and save the outdated producer windows.
func TestReplication_StepDownRollsBackUncommittedDedupState(t *testing.T) {
	s := bareShard(new(time.Duration))
	r := &replication{shard: s, role: &leader{}}
	key := producer.Key{Stream: partitionStream(1, 0), ProducerID: 7}
	var w *producer.Window
	for pseq := uint64(1); pseq <= 10; pseq++ {
		w = s.dedup.Record(w, key, pseq, wal.Sequence(90+pseq))
	}
	s.partitions.ensure(1, 0).lastCommittedSeq = 99
	r.stepDown(&port.Refusal{})
	if _, v, seq := s.dedup.Check(nil, key, 9); v != producer.Duplicate || seq != 99 {
		t.Errorf("the last committed message again: verdict %d, sequence %d", v, seq)
	}
	if _, v, seq := s.dedup.Check(nil, key, 10); v != producer.Accept {
		t.Errorf("the message that was not committed: verdict %d, sequence %d", v, seq)
	}
}
