package shard

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/wal"
)

type approvingSink struct{ port.AppendSink }

func (approvingSink) ApproveSkip() bool { return true }

func TestKafkaSequence_ATransactionNeverSkipsWhatARestoreLost(t *testing.T) {
	key := producer.Key{Stream: wal.StreamID{Kind: wal.Messages, Topic: 1}, ProducerID: producer.KafkaBit}
	original, restored := producer.NewDedup(producer.MaxDedupBytes), producer.NewDedup(producer.MaxDedupBytes)
	original.RecordBatch(nil, key, 1, 1, 1)
	snapshot, err := producer.AddRestoreMarks(original.Snapshot(func(wal.StreamID) wal.Sequence { return 1 }))
	if err := errors.Join(err, restored.LoadSnapshot(snapshot)); err != nil {
		t.Fatal(err)
	}
	for transactional, want := range map[bool]producer.Verdict{false: producer.Accept, true: producer.Gap} {
		a := port.Append{Sink: approvingSink{}, Producer: port.EpochProducer{Sequence: 9}, Transactional: transactional}
		if _, v, _, _ := checkKafkaSequence(restored, nil, key, &a, 1); v != want || a.SkippedLost == transactional {
			t.Errorf("transactional=%t: verdict %d, skipped=%t", transactional, v, a.SkippedLost)
		}
	}
}
