package producer

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

func TestCheckEpoch_KeepsFiveBatchesUnderMemoryPressure(t *testing.T) {
	d := NewDedup(2*bytesPerWindow + 8*bytesPerSequenceRun)
	key := Key{Stream: wal.StreamID{Kind: wal.Messages}, ProducerID: KafkaBit}
	const count = 10_000
	for i := range uint32(8) {
		w, v, _, pseq := d.CheckKafkaBatch(nil, key, KafkaPosition{Epoch: 3, Sequence: i * count}, count)
		if v != Accept {
			t.Fatalf("batch %d: verdict %d", i, v)
		}
		d.RecordBatch(w, key, pseq, count, wal.Sequence(1+2*i*count))
	}
	d.Record(nil, Key{ProducerID: 2}, 1, 1<<20)
	restored := NewDedup(MaxDedupBytes)
	if err := restored.LoadSnapshot(d.Snapshot(func(wal.StreamID) wal.Sequence { return 1 << 30 })); err != nil {
		t.Fatal(err)
	}
	for i := range uint32(8) {
		_, v, seq, _ := restored.CheckKafkaBatch(nil, key, KafkaPosition{Epoch: 3, Sequence: i * count}, count)
		if (i < 3 && v != Gap) || (i >= 3 && (v != Duplicate || seq != wal.Sequence(1+2*i*count))) {
			t.Errorf("resend of batch %d: verdict %d at sequence %d", i, v, seq)
		}
	}
}

func TestCheckEpoch_FollowerLearnsEpochsFromRecords(t *testing.T) {
	leader, follower, key := NewDedup(MaxDedupBytes), NewDedup(MaxDedupBytes), Key{ProducerID: KafkaBit}
	for i, at := range []KafkaPosition{{0, 7}, {0, 8}, {2, 0}} {
		w, _, _, pseq := leader.CheckKafkaBatch(nil, key, at, 1)
		leader.RecordBatch(w, key, pseq, 1, wal.Sequence(i+1))
		follower.Replay(key.Stream, &wal.Record{Sequence: wal.Sequence(i + 1), ProducerID: KafkaBit, ProducerSeq: pseq})
	}
	for at, want := range map[KafkaPosition]Verdict{
		{0, 9}: Fenced, {2, 0}: Duplicate, {2, 1}: Accept, {2, 2}: Gap, {2, 1<<31 - 1}: Gap, {3, 1}: Gap,
	} {
		if _, v, _, _ := follower.CheckKafkaBatch(nil, key, at, 1); v != want {
			t.Errorf("%+v: verdict %d, want %d", at, v, want)
		}
	}
}

type storedBatch struct {
	at    KafkaPosition
	count uint64
	seq   wal.Sequence
}

// kafkaVerdict states Kafka's rules over all the batches that a producer has stored.
func kafkaVerdict(log []storedBatch, at KafkaPosition, count uint64) (Verdict, wal.Sequence) {
	if len(log) == 0 {
		return Accept, 0
	}
	last := log[len(log)-1]
	for _, b := range log[max(len(log)-5, 0):] {
		if b.at == at && b.count == count && at.Epoch == last.at.Epoch {
			return Duplicate, b.seq
		}
	}
	switch {
	case at.Epoch < last.at.Epoch:
		return Fenced, 0
	case at.Epoch > last.at.Epoch && at.Sequence == 0,
		at == KafkaPosition{last.at.Epoch, (last.at.Sequence + uint32(last.count)) % (1 << 31)}:
		return Accept, 0
	}
	return Gap, 0
}

// confirms settles a doubt as the listener does.
func confirms(log []storedBatch, doubt Doubt, seq wal.Sequence, count uint64) bool {
	log = slices.DeleteFunc(slices.Clone(log), func(b storedBatch) bool {
		holds := func(s Span) bool { return s.First <= uint64(b.seq) && uint64(b.seq) <= s.Last }
		return b.seq < seq || !slices.ContainsFunc(doubt.Spans, holds)
	})
	return len(doubt.Spans) == 0 || (len(log) > 0 && len(log) <= doubt.Batches && log[0].seq == seq && log[0].count == count)
}

func TestCheckEpoch_FollowsKafkaThroughRollbacksAndFailovers(t *testing.T) {
	for seed := range uint64(200) {
		random, key := rand.New(rand.NewPCG(seed, 0)), Key{wal.StreamID{Kind: wal.Messages}, KafkaBit | 7}
		var log []storedBatch
		var end, committed wal.Sequence
		d := NewDedup(MaxDedupBytes)
		for step := range 200 {
			d.LastCommittedSeq = func(wal.StreamID) wal.Sequence { return committed }
			at, count := KafkaPosition{Sequence: kafkaSequenceMask - random.Uint32N(10)}, 1+random.Uint64N(3)
			if n := len(log); n > 0 {
				at = log[n-1].at
				at.Sequence = (at.Sequence + uint32(log[n-1].count)) & kafkaSequenceMask
				if random.IntN(2) == 0 {
					at = log[max(n-1-random.IntN(8), 0)].at
					at.Sequence = (at.Sequence + random.Uint32N(4)/3) & kafkaSequenceMask
				} else if random.IntN(15) == 0 {
					at = KafkaPosition{at.Epoch + 1, random.Uint32N(2)}
				}
			}
			w, v, seq, pseq := d.CheckKafkaBatch(nil, key, at, count)
			if v == Duplicate && !confirms(log, w.ChecksForDuplicate(pseq), seq, count) {
				v, seq = Gap, 0
			}
			if want, wantSeq := kafkaVerdict(log, at, count); v != want || seq != wantSeq {
				t.Fatalf("seed %d, step %d: %+v got verdict %d at %d, want %d at %d", seed, step, at, v, seq, want, wantSeq)
			}
			if v == Accept {
				end += wal.Sequence(random.IntN(4) / 3) // another producer's message
				d.RecordBatch(w, key, pseq, count, end+1)
				log, end = append(log, storedBatch{at, count, end + 1}), end+wal.Sequence(count)
			}
			if random.IntN(4) == 0 {
				committed = end
			}
			if random.IntN(20) == 0 {
				snapshot := d.Snapshot(d.LastCommittedSeq)
				d, end = NewDedup(MaxDedupBytes), committed
				log = slices.DeleteFunc(log, func(b storedBatch) bool { return b.seq > committed })
				if err := d.LoadSnapshot(snapshot); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

func TestReplay_FollowsAProducerThatStartedOverAfterEviction(t *testing.T) {
	d, key := NewDedup(MaxDedupBytes), Key{ProducerID: KafkaBit}
	for i, pseq := range []uint64{1, 2, 3, 1} {
		d.Replay(key.Stream, &wal.Record{Sequence: wal.Sequence(i + 1), ProducerID: key.ProducerID, ProducerSeq: pseq})
	}
	if _, v, _, _ := d.CheckKafkaBatch(nil, key, KafkaPosition{Sequence: 1}, 1); v != Accept {
		t.Errorf("the producer's next batch got verdict %d", v)
	}
}

func TestCheckBatch_NativeResendMaySpanBatchesThatAreKeptApart(t *testing.T) {
	d, key := NewDedup(MaxDedupBytes), Key{ProducerID: KafkaBit}
	var w *Window
	for i := range uint64(20) {
		w = d.RecordBatch(w, key, 1+2*i, 2, wal.Sequence(101+2*i))
	}
	if _, v, seq := d.CheckBatch(w, key, 28, 12); v != Duplicate || seq != 128 || len(w.sequenceRuns) != kafkaRecentBatches+1 {
		t.Errorf("verdict %d at sequence %d, with %d runs", v, seq, len(w.sequenceRuns))
	}
}

func TestCheckEpoch_AnEpochPerTransactionNeedsConstantMemory(t *testing.T) {
	d, key := NewDedup(MaxDedupBytes), Key{ProducerID: KafkaBit}
	var last wal.Sequence
	d.LastCommittedSeq = func(wal.StreamID) wal.Sequence { return last }
	for epoch := range uint16(1<<15 - 1) {
		for sequence := range uint32(1 + epoch%3) {
			w, v, _, pseq := d.CheckKafkaBatch(nil, key, KafkaPosition{epoch, sequence}, 1)
			d.RecordBatch(w, key, pseq, 1, last+1)
			if last++; v != Accept || d.usedBytes > bytesPerWindow+4*bytesPerSequenceRun {
				t.Fatalf("epoch %d, sequence %d: verdict %d with %d bytes", epoch, sequence, v, d.usedBytes)
			}
		}
	}
}
