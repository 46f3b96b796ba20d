package producer

import (
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/wal"
)

// Restoring a backup loses the batches that were stored after the backup, so a running Kafka producer seems to skip
// sequences. Its next batch would be refused, which clients may treat as fatal. The restore therefore adds a "restore
// mark" to each partition: the highest sequence that its Kafka producers had stored before the backup. A producer that
// has stored nothing after the mark may skip ahead once.
//
// The mark is stored as a window with the producer id restoreMarkProducerID. It is therefore saved, copied to followers
// and dropped with its topic like any other window, and a release that does not know about marks ignores it. The mark
// starts as more recently used than the restored windows, so that they are evicted before it.

// restoreMarkProducerID is the producer id under which a partition's restore mark is stored. No real producer has it.
const restoreMarkProducerID = 0

// AddRestoreMarks returns a copy of a backup's deduplication snapshot, with a restore mark in every partition that may
// have a Kafka producer. The mark lets those producers skip the batches that the restore loses.
func AddRestoreMarks(snapshot []byte) ([]byte, error) {
	ids, err := dedupsnap.DecodeTopicIDs(snapshot)
	if err != nil {
		return nil, err
	}
	out := dedupsnap.Append(nil)
	var streams []wal.StreamID
	ends := map[wal.StreamID]uint64{}
	err = dedupsnap.Decode(snapshot, func(w *dedupsnap.Window) error {
		if w.ProducerID != restoreMarkProducerID { // drop the marks of an earlier restore
			out = dedupsnap.AppendWindow(out, w)
		}
		if w.ProducerID&KafkaBit != 0 {
			stream, last := wal.StreamID{Topic: w.Topic, Partition: w.Partition}, w.Runs[len(w.Runs)-1]
			if ends[stream] == 0 {
				streams = append(streams, stream)
			}
			ends[stream] = max(ends[stream], last.Sequence+last.Count-1)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, stream := range streams {
		out = dedupsnap.AppendWindow(out, &dedupsnap.Window{
			Topic: stream.Topic, Partition: stream.Partition, ProducerID: restoreMarkProducerID,
			Runs: []dedupsnap.Run{{ProducerSeq: 1, Sequence: ends[stream], Count: 1}},
		})
	}
	return ids.Wrap(out), nil
}

// CheckLostToRestore reports whether the Gap that CheckKafkaBatch found is explained by batches that were lost when a
// backup was restored. If so, the batch may be stored with the producer_seq pseq.
func (d *Dedup) CheckLostToRestore(w *Window, at KafkaPosition) (pseq uint64, ok bool) {
	mark := d.windows[Key{Stream: w.key.Stream, ProducerID: restoreMarkProducerID}]
	if mark == nil || w.sequenceRuns[len(w.sequenceRuns)-1].lastSequence() > mark.sequenceRuns[0].firstSequence {
		return 0, false
	}
	base, first := uint64(at.Epoch)<<epochShift+1, uint64(at.Sequence)
	if base > w.lastProducerSeq { // the epoch began after the backup
		return base + first, true
	}
	// Kafka sequences wrap around, so a jump by more than half of their range counts as going backward.
	lost := (first - (w.lastProducerSeq + 1 - base)) & kafkaSequenceMask
	return w.lastProducerSeq + 1 + lost, lost <= kafkaSequenceMask/2
}
