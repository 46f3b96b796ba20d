package shard

import (
	"github.com/mortarmq/mortarmq/engine/dedupsnap"
	"github.com/mortarmq/mortarmq/wal"
)

// Barrier returns a function with which the caller polls for the rounds that exist at the first poll, including the
// gathering round. Each poll replies whether all those rounds have reached the coordinator and the store. The reply has
// an error if the node cannot commit.
func (s *Shard) Barrier() func(reply func(passed bool, err error)) {
	var last wal.RoundNumber
	return func(reply func(bool, error)) {
		s.post(func() {
			if s.repl != nil && s.repl.clusterPublishRefusal() != nil {
				reply(false, refusalToError(s.repl.clusterPublishRefusal()))
				return
			}
			if last == 0 {
				last = s.topicRecycler.newestRoundNumber()
			}
			pending := s.journal.NextRound() <= last ||
				(s.inFlightRounds.Len() > 0 && s.inFlightRounds.Front().number <= last)
			reply(!pending || s.failure.Load() != nil, nil) // a failed journal commits nothing more
		})
	}
}

// Producers replies with the deduplication snapshot as of the given ends of the partitions. It fails if topic ids were
// reused after the metadata's mutationID.
func (s *Shard) Producers(ends map[wal.StreamID]wal.Sequence, mutationID uint64, reply func(snapshot []byte, ok bool)) {
	s.post(func() {
		ids := dedupsnap.TopicIDs{Incarnations: s.topicRecycler.savedTopicIDs.Incarnations}
		if ids.Incarnations.Newest() > mutationID {
			reply(nil, false)
			return
		}
		reply(ids.Wrap(s.dedup.Snapshot(func(id wal.StreamID) wal.Sequence { return ends[id] })), true)
	})
}

// HoldTrims adds delta to the number of backups for which the stores delay trims and topic deletions.
func (set Set) HoldTrims(delta int) {
	for _, s := range set {
		s.store.post(func() { s.store.heldTrims.activeBackups += delta })
	}
}

// ReadHeld queues a read of the segments for a backup. done is called instead of req.Done. It receives the topic's
// incarnation in the store, and whether the topic is deleted but its files are still held for backups. done returns
// true if the caller will read again; writeback then starts at once.
func (s *Shard) ReadHeld(req *wal.ReadRequest, done func(incarnation uint64, held bool) (again bool)) {
	l, topic := s.store, req.Stream.Topic
	req.Done = func(*wal.ReadRequest) {
		if _, held := l.heldTrims.deletedTopicIncarnations[topic]; done(l.incarnations.Of(topic), held) {
			l.requestWriteback()
		}
	}
	s.Read(req)
}
