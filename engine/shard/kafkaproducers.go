package shard

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/wal"
)

// sequenceSkipApprover is a port.AppendSink that can tell why a producer's sequences have a gap. A gap may be skipped
// if a restore from a backup lost the batches, but not if the broker refused them.
type sequenceSkipApprover interface {
	// ApproveSkip reports whether the batch may be stored although its predecessors are missing.
	ApproveSkip() bool
}

// checkKafkaSequence is Dedup.CheckKafkaBatch, except that a producer without transactions may skip the batches that
// were lost when a backup was restored.
func checkKafkaSequence(
	d *producer.Dedup, hint *producer.Window, key producer.Key, a *port.Append, count uint64,
) (w *producer.Window, v producer.Verdict, seq wal.Sequence, pseq uint64) {
	at := producer.KafkaPosition{Epoch: a.Producer.Epoch, Sequence: a.Producer.Sequence}
	w, v, seq, pseq = d.CheckKafkaBatch(hint, key, at, count)
	if v != producer.Gap || a.Transactional {
		return w, v, seq, pseq
	}
	if sink, ok := a.Sink.(sequenceSkipApprover); ok {
		if next, ok := d.CheckLostToRestore(w, at); ok && sink.ApproveSkip() {
			a.SkippedLost = true
			return w, producer.Accept, 0, next
		}
	}
	return w, v, seq, pseq
}

// KafkaProducerIDs asks every shard for the ids of a topic's Kafka producers. Each shard sends one list on the returned
// channel, unless it stops first.
func (set Set) KafkaProducerIDs(topic uint16) <-chan []int64 {
	replies := make(chan []int64, len(set))
	for _, s := range set {
		s.post(func() { replies <- s.dedup.KafkaProducerIDs(topic) })
	}
	return replies
}
