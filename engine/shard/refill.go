package shard

import (
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// localRefill copies intact records from this node's "kept segments", the damaged files that the store retains during a
// repair. It runs before a catch-up request is repeated, because records that are damaged on the other node may be
// intact here. Only the shard's goroutine uses a localRefill.
type localRefill struct {
	receiver      *catchupReceiver
	onRefillEnded func()

	partitionsListed     bool
	remainingPartitions  []wal.StreamID // the partitions that are still to be refilled
	awaitsStore          bool           // the store's reply is pending
	unappendedRecordData []byte         // records of remainingPartitions[0] that wait for the journal
	firstSequence        wal.Sequence   // where the refill of remainingPartitions[0] began, or 0
}

// advanceCopying copies as many records from the kept segments as it can without waiting, and reports whether the
// refill has ended.
func (r *localRefill) advanceCopying() bool {
	s := r.receiver.repl.shard
	for !r.awaitsStore {
		if !r.partitionsListed {
			r.listPartitions()
			break
		}
		if len(r.remainingPartitions) == 0 || s.topicIDRecycler.adoptingTable {
			return true
		}
		switch id := r.remainingPartitions[0]; {
		case s.partitions.deletedTopics.has(id.Topic) || s.partitions.topicsWithoutFiles.has(id.Topic) ||
			s.partitions.ensure(id.Topic, id.Partition).quarantineErrorText != "":
			r.advanceToNextPartition()
		case r.unappendedRecordData == nil:
			r.readKeptRecords(id)
		default:
			taken, err := r.receiver.appendRecords(id, r.unappendedRecordData)
			if err != nil || r.receiver.awaitsDiskSpace {
				r.advanceToNextPartition() // the catch-up will request these records from the other node
			} else if !taken {
				return false
			}
			r.unappendedRecordData, r.receiver.payloadOffset, r.receiver.awaitsDiskSpace = nil, 0, false
		}
	}
	return false
}

func (r *localRefill) listPartitions() {
	s := r.receiver.repl.shard
	r.partitionsListed, r.awaitsStore = true, true
	s.storeLoop.post(func() {
		kept := s.storeLoop.segmentStore.Kept()
		s.post(func() { r.remainingPartitions, r.awaitsStore = kept, false })
	})
}

// readKeptRecords asks the store for a partition's next records, from the damaged segments that it has kept.
func (r *localRefill) readKeptRecords(id wal.StreamID) {
	s := r.receiver.repl.shard
	next := s.partitions.ensure(id.Topic, id.Partition).lastAppendedSeq + 1
	r.awaitsStore = true
	if r.firstSequence == 0 {
		r.firstSequence = next
	}
	reply := func(records []byte, fragment *wal.Fragment) {
		if fragment != nil {
			records = r.receiver.splicer.add(id, fragment)
		}
		r.unappendedRecordData, r.awaitsStore = records, false
		if records != nil || r.receiver.refill != r {
			return
		}
		if next > r.firstSequence {
			r.receiver.repl.logger.Info("copied messages back from this node's kept segments",
				logevent.CatchupRefilled.Attr(), "stream", id, "first", r.firstSequence, "last", next-1)
		}
		r.advanceToNextPartition()
	}
	s.storeLoop.post(func() {
		s.storeLoop.segmentStore.ReadKept(id, next, func(records []byte) {
			if records != nil {
				s.post(func() { reply(records, nil) })
				return
			}
			s.storeLoop.segmentStore.ReadKeptFragment(id, next, func(f *wal.Fragment) {
				s.post(func() { reply(nil, f) })
			})
		})
	})
}

// advanceToNextPartition moves on to the next partition.
func (r *localRefill) advanceToNextPartition() {
	r.remainingPartitions, r.unappendedRecordData, r.firstSequence, r.receiver.payloadOffset =
		r.remainingPartitions[1:], nil, 0, 0
}
