package shard

import (
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/wal"
)

// CatchupCut is the starting point for a follower's catch-up: a log position up to which all records are in segments,
// with the state that the follower needs to continue from there. The zero value means that there is no such position
// now.
type CatchupCut struct {
	Point       replica.Point
	CommitIndex replica.Index
	// LogBytes is the total size of the log's rounds up to Point, on the same scale as the result of
	// Shard.LogBytesAndLatency.
	LogBytes int64
	// NextSequences lists, for each partition, the sequence after its last committed record.
	NextSequences []peerwire.Position
	// DeletedPartitionStarts lists the partitions of deleted topics that still have records in rounds after the cut,
	// each with the sequence of its first such record. It is filled in only if the caller of PinCatchupCut chose the
	// index.
	DeletedPartitionStarts []peerwire.Position
	// DamagedPartitions are the partitions whose files are damaged here.
	DamagedPartitions []wal.StreamID
	// DedupSnapshot is the deduplication snapshot.
	DedupSnapshot []byte
	Incarnations  incarnation.Table
}

// PinCatchupCut calls done with the starting point for a catch-up. The parameter at is the log index of that point, or
// 0 for the newest possible one. It keeps the later rounds in memory for historyPinDuration.
func (s *Shard) PinCatchupCut(at replica.Index, done func(CatchupCut)) {
	s.post(func() { done(s.repl.pinCut(at)) })
}

// PinHistoryFor keeps the rounds that a follower lacks in memory for historyPinDuration, while the follower is not
// accepting rounds.
func (s *Shard) PinHistoryFor(peer replica.NodeID) {
	s.post(func() { s.repl.history.extendPin(s.PeerFlushedIndex(peer) + 1) })
}

// ThrottlePublishes slows publishes down while a follower catches up. limit is in bytes per second; 0 ends the
// throttling.
func (s *Shard) ThrottlePublishes(limit uint64) {
	s.repl.postToLeader(func(l *leader) { l.throttleBytesPerSecond = limit })
}

// pinCut returns the starting point for a catch-up, and keeps the later rounds in memory. The parameter at is the log
// index of that point, or 0 for the newest possible one.
func (r *replication) pinCut(at replica.Index) CatchupCut {
	s := r.shard
	if r.catchup() != nil || s.topicIDRecycler.adoptingTable || s.partitions.hasUnknownEnds() {
		return CatchupCut{} // this node lacks some committed data
	}
	atGivenIndex := at > 0
	if !atGivenIndex {
		s.storeLoop.endDeferral() // there may be no cut until then, or only an old one
		written := wal.RoundNumber(s.storeLoop.lastWrittenBackRound.Load())
		at = r.history.lastIndexUpTo(written)
		if r.history.lastStoredIndex() == 0 && written >= s.lastUnwrittenRecoveredRound {
			at = r.firstIndexInMemory() - 1 // no round has committed since startup, and the older ones are in segments
		}
	}
	if at == 0 {
		r.history.ensurePin() // there is no cut yet, but the pinned round can serve as one once it is written back
	}
	// The follower continues with the rounds after the cut, so all of those must be sealed and in memory.
	e, ok := r.log.EpochAt(at)
	if at == 0 || !ok || at+1 < r.firstIndexInMemory() || r.log.Last().Index < r.topicDropRoundIndex {
		return CatchupCut{}
	}
	r.history.pin(at + 1)
	c := CatchupCut{
		Point: replica.Point{Epoch: e, Index: at}, LogBytes: r.history.logBytesUpTo(at), CommitIndex: r.log.Commit(),
	}
	for p := range s.partitions.all() {
		if p.lastCommittedSeq > 0 {
			c.NextSequences = append(c.NextSequences, positionOf(p.stream, p.lastCommittedSeq+1))
			if p.quarantineErrorText != "" {
				c.DamagedPartitions = append(c.DamagedPartitions, p.stream)
			}
		}
	}
	if atGivenIndex {
		c.DeletedPartitionStarts, ok = r.deletedPartitionStarts(at)
		if !ok {
			return CatchupCut{}
		}
	}
	c.DedupSnapshot, c.Incarnations =
		s.dedup.Snapshot(s.partitions.committedSequence), s.topicIDRecycler.savedIncarnationState.Incarnations
	return c
}

// deletedPartitionStarts finds the partitions of deleted topics that have records in the rounds after the given index,
// and returns the first such sequence of each. Such a partition has no files left, but a follower that continues from
// the cut still receives those rounds and must know where its records begin. ok is false if a round that must be
// searched is not in memory.
func (r *replication) deletedPartitionStarts(at replica.Index) (list []peerwire.Position, ok bool) {
	if r.shard.partitions.topicsWithoutFiles == (topicSet{}) {
		return nil, true
	}
	seen := map[wal.StreamID]struct{}{}
	for i := at + 1; i <= r.log.Last().Index; i++ {
		round := r.history.roundAt(i)
		if round == nil {
			return nil, false
		}
		for k := range round.Entries {
			e := &round.Entries[k]
			if e.Stream.Kind != wal.Messages || !r.shard.partitions.topicsWithoutFiles.has(e.Stream.Topic) {
				continue
			}
			if _, ok := seen[e.Stream]; ok {
				continue
			}
			seen[e.Stream] = struct{}{}
			list = append(list, positionOf(e.Stream, e.First))
		}
	}
	return list, true
}

// onTopicDropped keeps pinCut from succeeding until the round being filled is sealed. That round may hold records of
// the dropped topic, which deletedPartitionStarts would not see.
func (r *replication) onTopicDropped() {
	if records, _ := r.shard.journal.Gathered(); records > 0 {
		r.topicDropRoundIndex = r.log.Last().Index + 1
	}
}
