package producer

import (
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

func TestCheckEpoch_KeepsFiveBatchesUnderMemoryPressure(t *testing.T) {
	d := NewDedup(2*windowCost + 8*runCost)
	key := Key{Stream: wal.StreamID{Kind: wal.Messages}, Producer: 1}
	const count = 10_000
	for i := range uint32(8) {
		w, v, _, pseq := d.CheckEpoch(nil, key, Position{Epoch: 3, Sequence: i * count, Resume: true}, count)
		if v != Accept {
			t.Fatalf("batch %d: verdict %d", i, v)
		}
		d.RecordBatch(w, key, pseq, count, wal.Sequence(1+2*i*count))
	}
	d.Record(nil, Key{Producer: 2}, 1, 1<<20)
	restored := NewDedup(MaxBytes)
	if err := restored.Restore(d.Snapshot(func(wal.StreamID) wal.Sequence { return 1 << 30 })); err != nil {
		t.Fatal(err)
	}
	for i := range uint32(8) {
		_, v, seq, _ := restored.CheckEpoch(nil, key, Position{Epoch: 3, Sequence: i * count}, count)
		if i < 3 && v != Expired || i >= 3 && (v != Duplicate || seq != wal.Sequence(1+2*i*count)) {
			t.Errorf("resend of batch %d: verdict %d at sequence %d", i, v, seq)
		}
	}
}

func TestCheckEpoch_FollowerLearnsEpochsFromRecords(t *testing.T) {
	leader, follower, key := NewDedup(MaxBytes), NewDedup(MaxBytes), Key{Producer: 1}
	for i, at := range []Position{{0, 7, true}, {0, 8, false}, {2, 0, false}} {
		w, _, _, pseq := leader.CheckEpoch(nil, key, at, 1)
		leader.RecordBatch(w, key, pseq, 1, wal.Sequence(i+1))
		follower.Replay(key.Stream, &wal.Record{Sequence: wal.Sequence(i + 1), ProducerID: 1, ProducerSeq: pseq})
	}
	for at, want := range map[Position]Verdict{
		{0, 9, true}: Fenced, {2, 0, false}: Duplicate, {2, 1, false}: Accept, {2, 2, true}: Gap, {2, 1<<31 - 1, true}: Gap, {3, 1, true}: Gap,
	} {
		if _, v, _, _ := follower.CheckEpoch(nil, key, at, 1); v != want {
			t.Errorf("%+v: verdict %d, want %d", at, v, want)
		}
	}
}
