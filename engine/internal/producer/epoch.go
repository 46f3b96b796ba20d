package producer

import "github.com/mortarmq/mortarmq/wal"

// Kafka producers have an epoch and 31-bit sequences that count from 0. They are stored as
//
//	producer_seq = epoch<<epochShift + unwrapped sequence + 1
//
// so that replay and snapshots treat them like any other producer.
const (
	epochShift = 48
	// epochRuns is the fewest runs that such a producer's window keeps: it may have that many batches in flight.
	epochRuns = 5
)

// Position is where a Kafka producer says that its batch begins.
type Position struct {
	Epoch    uint16
	Sequence uint32
	// Resume accepts any sequence from an unknown producer, whose window may have been evicted.
	Resume bool
}

// CheckEpoch is CheckBatch for a Kafka producer. It also returns the batch's producer_seq.
func (d *Dedup) CheckEpoch(hint *Window, key Key, at Position, count uint64) (w *Window, v Verdict, seq wal.Sequence, pseq uint64) {
	base := uint64(at.Epoch)<<epochShift + 1
	if w = d.find(hint, key); w == nil {
		if at.Resume {
			return nil, Accept, 0, base + uint64(at.Sequence)
		}
		return nil, Gap, 0, 0
	}
	w.epochs = true
	switch epoch := uint16((w.last - 1) >> epochShift); {
	case at.Epoch < epoch:
		return w, Fenced, 0, 0
	case at.Epoch > epoch && at.Sequence == 0:
		return w, Accept, 0, base
	case at.Epoch > epoch:
		return w, Gap, 0, 0
	}
	// Take the unwrapped sequence that is nearest to the expected one.
	expected := int64(w.last + 1 - base)
	unwrapped := expected + int64(int32((at.Sequence-uint32(expected))<<1)>>1)
	if unwrapped < 0 {
		return w, Gap, 0, 0
	}
	pseq = base + uint64(unwrapped)
	v, seq = w.check(pseq, pseq+count-1)
	return w, v, seq, pseq
}
