package shard

import (
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/wal"
)

// NewCommitPoller returns a function that the caller calls repeatedly to wait for commits. The first call notes the
// newest round, even one that is still being filled. Each call replies whether all rounds up to that one have reached
// the coordinator and the store. The reply has an error if the node cannot commit.
func (s *Shard) NewCommitPoller() func(reply func(passed bool, err error)) {
	var last wal.RoundNumber
	return func(reply func(bool, error)) {
		s.post(func() {
			if s.repl != nil && s.repl.role.publishRefusal() != nil {
				reply(false, refusalToError(s.repl.role.publishRefusal()))
				return
			}
			if last == 0 {
				last = newestRoundNumber(s.journal)
			}
			pending := s.journal.NextRound() <= last ||
				(s.inFlightRounds.Len() > 0 && s.inFlightRounds.Front().number <= last)
			reply(!pending || s.failure.Load() != nil, nil) // a failed journal commits nothing more
		})
	}
}

// SnapshotDedupState calls reply with a snapshot of the deduplication state. The snapshot covers each partition up to
// its sequence in ends. ok is false if a metadata change later than mutationID has released topic ids for reuse.
func (s *Shard) SnapshotDedupState(
	ends map[wal.StreamID]wal.Sequence, mutationID uint64, reply func(snapshot []byte, ok bool),
) {
	s.post(func() {
		ids := dedupsnap.TopicIDs{Incarnations: s.topicIDRecycler.savedIncarnationState.Incarnations}
		if ids.Incarnations.Newest() > mutationID {
			reply(nil, false)
			return
		}
		reply(ids.Wrap(s.dedup.Snapshot(func(id wal.StreamID) wal.Sequence { return ends[id] })), true)
	})
}

// AddTrimHolds adds delta to each store's count of running backups. While that count is positive, the store delays
// trims and topic deletions.
func (set Set) AddTrimHolds(delta int) {
	for _, s := range set {
		s.storeLoop.post(func() { s.storeLoop.trimHoldState.activeBackupCount += delta })
	}
}

// ReadForBackup queues a read of the segments for a backup. done is called instead of req.Done. Its parameter
// incarnation is the topic's incarnation in the store. Its parameter held is true if the topic is deleted but its files
// are kept for backups. done returns true if the caller will read again; writeback then starts at once.
func (s *Shard) ReadForBackup(req *wal.ReadRequest, done func(incarnation uint64, held bool) (again bool)) {
	l, topic := s.storeLoop, req.Stream.Topic
	req.Done = func(*wal.ReadRequest) {
		if _, held := l.trimHoldState.deletedTopicIncarnations[topic]; done(l.incarnations.Of(topic), held) {
			l.requestWriteback()
		}
	}
	s.Read(req)
}
