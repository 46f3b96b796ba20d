package shard

import (
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/producer"
	"github.com/mortarmq/mortarmq/wal"
)

// skipApprover is a port.AppendSink that can tell a gap that a restore has left from one that a refusal has.
type skipApprover interface {
	// ApproveSkip reports whether the batch may be stored although its predecessors are missing.
	ApproveSkip() bool
}

// checkKafkaSequence is Dedup.CheckEpoch, except that a producer without transactions may skip the batches that a
// restore has lost.
func checkKafkaSequence(
	d *producer.Dedup, hint *producer.Window, key producer.Key, a *port.Append, count uint64,
) (w *producer.Window, v producer.Verdict, seq wal.Sequence, pseq uint64) {
	at := producer.Position{Epoch: a.Producer.Epoch, Sequence: a.Producer.Sequence}
	w, v, seq, pseq = d.CheckEpoch(hint, key, at, count)
	if v != producer.Gap || a.Transactional {
		return w, v, seq, pseq
	}
	if sink, ok := a.Sink.(skipApprover); ok {
		if next, ok := d.SkipLost(w, at); ok && sink.ApproveSkip() {
			a.SkippedLost = true
			return w, producer.Accept, 0, next
		}
	}
	return w, v, seq, pseq
}

// KafkaProducers sends each shard's producer.Dedup.KafkaProducers on the returned channel, unless that shard stops.
func (set Set) KafkaProducers(topic uint16) <-chan []int64 {
	replies := make(chan []int64, len(set))
	for _, s := range set {
		s.post(func() { replies <- s.dedup.KafkaProducers(topic) })
	}
	return replies
}
