package producer

import (
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// Kafka producers have an epoch and 31-bit sequences that count from 0. They are stored as
//
//	producer_seq = epoch<<epochShift + unwrapped sequence + 1
//
// so that replay and snapshots treat them like any other producer.
const (
	epochShift        = 48
	kafkaSequenceMask = 1<<31 - 1
	// kafkaRecentBatches is how many of a Kafka producer's batches are recognized when they are sent again.
	kafkaRecentBatches = 5
	// KafkaBit is set in the id of every Kafka producer. A native producer's id may have it too.
	KafkaBit = 1 << 63
)

// KafkaPosition is where a Kafka producer says that its batch begins.
type KafkaPosition struct {
	Epoch    uint16
	Sequence uint32
}

// CheckKafkaBatch is CheckBatch under Kafka's rules. It also returns the batch's producer_seq.
//
// An unknown producer may start at any sequence, and a new epoch must start at 0. A batch is a Duplicate if it has the
// epoch, first sequence and count of one of the last five batches. A batch from an older epoch is Fenced, and any other
// batch that is not the next one is a Gap. The caller must verify a Duplicate as Window.ChecksForDuplicate describes.
func (d *Dedup) CheckKafkaBatch(
	hint *Window, key Key, at KafkaPosition, count uint64,
) (w *Window, v Verdict, seq wal.Sequence, pseq uint64) {
	base, first := uint64(at.Epoch)<<epochShift+1, uint64(at.Sequence)
	if w = d.findAndMarkUsed(hint, key); w == nil {
		return nil, Accept, 0, base + first
	}
	switch epoch := uint16((w.lastProducerSeq - 1) >> epochShift); {
	case at.Epoch < epoch:
		return w, Fenced, 0, 0
	case at.Epoch > epoch && first == 0:
		return w, Accept, 0, base
	case at.Epoch > epoch:
		return w, Gap, 0, 0
	case first == (w.lastProducerSeq+1-base)&kafkaSequenceMask:
		return w, Accept, 0, w.lastProducerSeq + 1
	}
	for _, r := range w.recentSequenceRuns() {
		skip := (first - (r.firstProducerSeq - base)) & kafkaSequenceMask
		if (skip == 0 && count == r.count) || (w.mayHoldSeveralBatches(r) && skip+count <= r.count) {
			return w, Duplicate, r.firstSequence + wal.Sequence(skip), r.firstProducerSeq + skip
		}
	}
	return w, Gap, 0, 0
}

// Span is a range of a partition's sequences, both ends included.
type Span struct{ First, Last uint64 }

// Doubt describes what the caller must verify in the stored records before it accepts a batch as a duplicate. The
// checks are needed because a snapshot does not record where batches begin. First, a stored batch of the same length
// must begin at the duplicate's sequence. Second, the number of batches in Spans, from that sequence on, must not
// exceed the field Batches. If Spans is empty, there is nothing to verify.
type Doubt struct {
	Spans   []Span
	Batches int
}

// ChecksForDuplicate returns what remains to be verified about the duplicate that CheckKafkaBatch found at pseq.
func (w *Window) ChecksForDuplicate(pseq uint64) Doubt {
	doubt := Doubt{Batches: kafkaRecentBatches}
	for _, r := range w.recentSequenceRuns() {
		switch {
		case r.lastProducerSeq() < pseq:
		case w.mayHoldSeveralBatches(r), r.firstProducerSeq == pseq && r.firstProducerSeq < w.lastSnapshotProducerSeq:
			doubt.Spans = append(doubt.Spans, Span{uint64(r.firstSequence), uint64(r.firstSequence) + r.count - 1})
		default:
			doubt.Batches--
		}
	}
	return doubt
}

func (w *Window) recentSequenceRuns() []sequenceRun {
	return w.sequenceRuns[max(len(w.sequenceRuns)-kafkaRecentBatches, 0):]
}

// mayHoldSeveralBatches reports whether a recent run may consist of several merged batches. That is possible for a run
// from a snapshot, for two reasons. Earlier releases merged all adjacent batches. Also, a snapshot omits uncommitted
// runs, so older runs, which may be merged, become the recent ones again.
func (w *Window) mayHoldSeveralBatches(r sequenceRun) bool {
	return r.firstProducerSeq <= w.lastSnapshotProducerSeq && r.count > 1
}

// needsRunPerBatch reports whether the producer may be a Kafka producer, whose recent batches each need their own entry
// in w.sequenceRuns.
func (w *Window) needsRunPerBatch() bool { return w.sendsBatches && w.key.ProducerID&KafkaBit != 0 }

// appendRun adds a run and merges adjacent ones if it can. It returns the change in the number of runs, 0 or 1.
func (w *Window) appendRun(next sequenceRun) int64 {
	w.sequenceRuns = append(w.sequenceRuns, next)
	i := len(w.sequenceRuns) - 1
	if w.needsRunPerBatch() {
		i -= kafkaRecentBatches
	}
	if i < 1 || !w.sequenceRuns[i-1].continuesWith(w.sequenceRuns[i]) {
		return 1
	}
	w.sequenceRuns[i-1].count += w.sequenceRuns[i].count
	w.sequenceRuns = slices.Delete(w.sequenceRuns, i, i+1)
	return 0
}

// committedRuns returns the runs that a snapshot should use. limit is the partition's last committed sequence. Until
// the first batch of the current epoch commits, those are the previous epoch's runs. The last runs returned may extend
// beyond limit.
func (w *Window) committedRuns(limit wal.Sequence) []sequenceRun {
	if w.sequenceRuns[0].firstSequence > limit {
		return w.previousEpochRuns
	}
	return w.sequenceRuns
}

// KafkaProducerIDs returns the sorted ids, without KafkaBit, of the producers that have a window in a topic. Some may
// be native producers.
func (d *Dedup) KafkaProducerIDs(topic uint16) (ids []int64) {
	for w := d.lruSentinel.next; w != &d.lruSentinel; w = w.next {
		if w.key.Stream.Topic == topic && w.key.ProducerID&KafkaBit != 0 {
			ids = append(ids, int64(w.key.ProducerID&^KafkaBit))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
