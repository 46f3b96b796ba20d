package producer

import (
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

// reopened returns d after a restart or, with restore, after a backup and its restore.
func reopened(t *testing.T, d *Dedup, restore bool) *Dedup {
	t.Helper()
	snapshot, next := d.Snapshot(func(wal.StreamID) wal.Sequence { return 1 << 40 }), NewDedup(MaxDedupBytes)
	var err error
	if restore {
		snapshot, err = AddRestoreMarks(snapshot)
	}
	if err == nil {
		err = next.LoadSnapshot(snapshot)
	}
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func TestSkipLost_AllowsOneSkipAheadForEachRestore(t *testing.T) {
	key := Key{Stream: wal.StreamID{Kind: wal.Messages, Topic: 3, Partition: 1}, ProducerID: KafkaBit | 7}
	for name, c := range map[string]struct {
		backedUp, next KafkaPosition
		allowed        bool
	}{
		"ahead":            {KafkaPosition{1, 10}, KafkaPosition{1, 50}, true},
		"across the wrap":  {KafkaPosition{1, kafkaSequenceMask - 5}, KafkaPosition{1, 3}, true},
		"in a later epoch": {KafkaPosition{1, 10}, KafkaPosition{2, 4}, true},
		"backward":         {KafkaPosition{1, 10}, KafkaPosition{1, 4}, false},
	} {
		t.Run(name, func(t *testing.T) {
			skip := func(d *Dedup, at KafkaPosition) (uint64, bool) {
				w, v, _, _ := d.CheckKafkaBatch(nil, key, at, 1)
				if v != Gap {
					t.Fatalf("%+v has the verdict %d", at, v)
				}
				return d.CheckLostToRestore(w, at)
			}
			d := NewDedup(MaxDedupBytes)
			_, _, _, pseq := d.CheckKafkaBatch(nil, key, c.backedUp, 1)
			d.RecordBatch(nil, key, pseq, 1, 20)
			if _, ok := skip(reopened(t, d, false), c.next); ok {
				t.Fatal("a restart allows a gap")
			}
			d = reopened(t, reopened(t, d, true), false)
			if _, v, seq, _ := d.CheckKafkaBatch(nil, key, c.backedUp, 1); v != Duplicate || seq != 20 {
				t.Errorf("a batch of the backup has the verdict %d at %d", v, seq)
			}
			pseq, ok := skip(d, c.next)
			if ok != c.allowed {
				t.Fatalf("allowed is %t", ok)
			} else if !ok {
				return
			}
			d.Replay(key.Stream, &wal.Record{Sequence: 21, ProducerID: key.ProducerID, ProducerSeq: pseq})
			for ahead, want := range []Verdict{Duplicate, Accept} {
				at := KafkaPosition{c.next.Epoch, c.next.Sequence + uint32(ahead)}
				if _, v, _, _ := d.CheckKafkaBatch(nil, key, at, 1); v != want {
					t.Errorf("%+v has the verdict %d, want %d", at, v, want)
				}
			}
			later := KafkaPosition{c.next.Epoch, c.next.Sequence + 9}
			if _, ok := skip(d, later); ok {
				t.Error("a second gap is allowed")
			}
			if _, ok := skip(reopened(t, d, true), later); !ok {
				t.Error("a gap after a second restore is refused")
			}
		})
	}
}
