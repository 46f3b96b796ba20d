package producer

import (
	"github.com/mortarmq/mortarmq/engine/dedupsnap"
	"github.com/mortarmq/mortarmq/wal"
)

// A restore loses the batches that were stored after the backup, so a running Kafka producer seems to skip sequences.
// Clients may take that refusal as fatal. The restore therefore marks where each partition's windows ended, and a
// window that has not passed the mark may skip ahead once.
//
// The mark is a window of restoreMarkID. So it is saved, copied to followers and dropped with its topic like any other,
// and a release that does not know it ignores it. It starts as more recently used than the windows that it covers.

// restoreMarkID is the producer id of the mark. No real producer has it.
const restoreMarkID = 0

// MarkRestored returns a backup's snapshot with a mark in every partition that may have a Kafka producer.
func MarkRestored(snapshot []byte) ([]byte, error) {
	ids, err := dedupsnap.DecodeTopicIDs(snapshot)
	if err != nil {
		return nil, err
	}
	out := dedupsnap.Append(nil)
	var streams []wal.StreamID
	ends := map[wal.StreamID]uint64{}
	err = dedupsnap.Decode(snapshot, func(w *dedupsnap.Window) error {
		if w.ProducerID != restoreMarkID { // drop the marks of an earlier restore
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
			Topic: stream.Topic, Partition: stream.Partition, ProducerID: restoreMarkID,
			Runs: []dedupsnap.Run{{ProducerSeq: 1, Sequence: ends[stream], Count: 1}},
		})
	}
	return ids.Wrap(out), nil
}

// SkipLost reports whether a restore explains the Gap that CheckEpoch found at a position. If so, the batch may be
// stored with the producer_seq pseq.
func (d *Dedup) SkipLost(w *Window, at Position) (pseq uint64, ok bool) {
	mark := d.windows[Key{Stream: w.key.Stream, Producer: restoreMarkID}]
	if mark == nil || w.runs[len(w.runs)-1].lastSequence() > mark.runs[0].seq {
		return 0, false
	}
	base, first := uint64(at.Epoch)<<epochShift+1, uint64(at.Sequence)
	if base > w.lastAccepted { // the epoch began after the backup
		return base + first, true
	}
	// Sequences wrap, so the far half of their range counts as lying before the window.
	lost := (first - (w.lastAccepted + 1 - base)) & sequenceMask
	return w.lastAccepted + 1 + lost, lost <= sequenceMask/2
}
