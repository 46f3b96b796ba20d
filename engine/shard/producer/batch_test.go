package producer

import (
	"math/rand/v2"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestDedup_RemembersAWindowOfBatchesWhateverTheirSize(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	d, key := NewDedup(MaxDedupBytes), Key{streamOf(1, 0), 7}
	var sent []sequenceRun
	next := sequenceRun{firstProducerSeq: 1, firstSequence: 1}
	for i := range 5 * protocol.ProducerWindow {
		next.count = 1 + rnd.Uint64N(5000)
		w, v, _ := d.CheckBatch(nil, key, next.firstProducerSeq, next.count)
		if v != Accept {
			t.Fatalf("batch %d: verdict %d", i, v)
		}
		if w = d.RecordBatch(w, key, next.firstProducerSeq, next.count, next.firstSequence); len(w.sequenceRuns) > 2*protocol.ProducerWindow {
			t.Fatalf("the window has %d runs", len(w.sequenceRuns))
		}
		sent = append(sent, next)
		next.firstProducerSeq, next.firstSequence = next.lastProducerSeq()+1, next.firstSequence+wal.Sequence(next.count)+1 // another producer's message comes between
		if i%1500 == 0 {
			snapshot := d.Snapshot(func(wal.StreamID) wal.Sequence { return next.firstSequence })
			d = NewDedup(MaxDedupBytes)
			if err := d.LoadSnapshot(snapshot); err != nil {
				t.Fatal(err)
			}
		}
		oldest := sent[max(len(sent)-protocol.ProducerWindow, 0)]
		if _, v, seq := d.CheckBatch(nil, key, oldest.firstProducerSeq, oldest.count); v != Duplicate || seq != oldest.firstSequence {
			t.Fatalf("resending %+v after batch %d: verdict %d, sequence %d", oldest, i, v, seq)
		}
		if _, v, _ := d.CheckBatch(nil, key, oldest.firstProducerSeq, oldest.count+1); v != Overlap {
			t.Fatalf("resending %+v with one more message: verdict %d", oldest, v)
		}
	}
	if _, v, _ := d.CheckBatch(nil, key, 1, sent[0].count); v != Expired {
		t.Errorf("resending the first batch: verdict %d", v)
	}
}

func TestDedup_ALargeBatchDoesNotExpireAnUncommittedMessage(t *testing.T) {
	d, key := NewDedup(MaxDedupBytes), Key{streamOf(1, 0), 7}
	d.RecordBatch(d.Record(nil, key, 1, 1), key, 2, 5000, 2)
	for committed, want := range []Verdict{Duplicate, Expired} {
		d.LastCommittedSeq = func(wal.StreamID) wal.Sequence { return wal.Sequence(committed) }
		if _, v, _ := d.Check(nil, key, 1); v != want {
			t.Errorf("commit point %d: verdict %d, want %d", committed, v, want)
		}
	}
}
