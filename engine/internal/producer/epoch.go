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
	epochShift   = 48
	sequenceMask = 1<<31 - 1
	// recentBatches is how many of a Kafka producer's batches are recognized when they are sent again.
	recentBatches = 5
	// KafkaBit is set in the id of every Kafka producer. A native producer's id may have it too.
	KafkaBit = 1 << 63
)

// Position is where a Kafka producer says that its batch begins.
type Position struct {
	Epoch    uint16
	Sequence uint32
}

// CheckEpoch is CheckBatch under Kafka's rules. It also returns the batch's producer_seq.
//
// An unknown producer may start anywhere, and a new epoch starts at 0. A duplicate has the epoch, first sequence and
// count of one of the last five batches. Anything else that is not next is a Gap. A Duplicate is subject to
// Window.Doubt.
func (d *Dedup) CheckEpoch(
	hint *Window, key Key, at Position, count uint64,
) (w *Window, v Verdict, seq wal.Sequence, pseq uint64) {
	base, first := uint64(at.Epoch)<<epochShift+1, uint64(at.Sequence)
	if w = d.find(hint, key); w == nil {
		return nil, Accept, 0, base + first
	}
	switch epoch := uint16((w.lastAccepted - 1) >> epochShift); {
	case at.Epoch < epoch:
		return w, Fenced, 0, 0
	case at.Epoch > epoch && first == 0:
		return w, Accept, 0, base
	case at.Epoch > epoch:
		return w, Gap, 0, 0
	case first == (w.lastAccepted+1-base)&sequenceMask:
		return w, Accept, 0, w.lastAccepted + 1
	}
	for _, r := range w.recentRuns() {
		skip := (first - (r.producerSeq - base)) & sequenceMask
		if (skip == 0 && count == r.count) || (w.mayBeJoined(r) && skip+count <= r.count) {
			return w, Duplicate, r.seq + wal.Sequence(skip), r.producerSeq + skip
		}
	}
	return w, Gap, 0, 0
}

// Span is a range of a partition's sequences, both ends included.
type Span struct{ First, Last uint64 }

// Doubt is what the log must confirm about a duplicate: that a batch of its length begins where it was found, and that
// Spans hold at most Batches batches from there on. If Spans is empty, there is nothing to confirm.
type Doubt struct {
	Spans   []Span
	Batches int
}

// Doubt returns what the window does not know about the duplicate that CheckEpoch found at pseq.
func (w *Window) Doubt(pseq uint64) Doubt {
	doubt := Doubt{Batches: recentBatches}
	for _, r := range w.recentRuns() {
		switch {
		case r.lastProducerSeq() < pseq:
		case w.mayBeJoined(r), r.producerSeq == pseq && r.producerSeq < w.restoredUpTo:
			doubt.Spans = append(doubt.Spans, Span{uint64(r.seq), uint64(r.seq) + r.count - 1})
		default:
			doubt.Batches--
		}
	}
	return doubt
}

func (w *Window) recentRuns() []run { return w.runs[max(len(w.runs)-recentBatches, 0):] }

// mayBeJoined reports whether a recent run may be several batches. A snapshot does not say: earlier releases joined all
// adjacent batches, and leaving out what is not committed makes older runs recent again.
func (w *Window) mayBeJoined(r run) bool { return r.producerSeq <= w.restoredUpTo && r.count > 1 }

// keepsBatchesApart reports whether the producer may be a Kafka producer, whose recent batches need a run each.
func (w *Window) keepsBatchesApart() bool { return w.sendsBatches && w.key.Producer&KafkaBit != 0 }

// appendRun adds a run and merges adjacent ones if it can. It returns the change in the number of runs, 0 or 1.
func (w *Window) appendRun(next run) int64 {
	w.runs = append(w.runs, next)
	i := len(w.runs) - 1
	if w.keepsBatchesApart() {
		i -= recentBatches
	}
	if i < 1 || !w.runs[i-1].continuesWith(w.runs[i]) {
		return 1
	}
	w.runs[i-1].count += w.runs[i].count
	w.runs = slices.Delete(w.runs, i, i+1)
	return 0
}

// committedRuns returns the runs to use if only the sequences up to limit are committed. Those are the previous epoch's
// until the first batch of the current epoch commits. The last ones may extend beyond limit.
func (w *Window) committedRuns(limit wal.Sequence) []run {
	if w.runs[0].seq > limit {
		return w.previousRuns
	}
	return w.runs
}

// KafkaProducers returns the sorted ids, without KafkaBit, of the producers that have a window in a topic. Some may be
// native producers.
func (d *Dedup) KafkaProducers(topic uint16) (ids []int64) {
	for w := d.lru.next; w != &d.lru; w = w.next {
		if w.key.Stream.Topic == topic && w.key.Producer&KafkaBit != 0 {
			ids = append(ids, int64(w.key.Producer&^KafkaBit))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
