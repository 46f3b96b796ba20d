package shard

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/wal"
)

// Open recovers the journal and its store. The shard itself handles the deduplication snapshot and the message records.
// It passes all other snapshots and records to h.
func (s *Shard) Open(o wal.OpenOptions, h wal.Handler) (rec *wal.Recovery, err error) {
	s.dir = o.Store.Dir
	s.space.bytesPerJournalFile, s.space.bytesPerRunFile = o.Journal.FileBytes, o.Journal.Runs.FileBytes
	o.Deleted, o.Superseded = s.topicIDRecycler.isDeleted, s.topicIDRecycler.isSuperseded
	open := func() (err error) {
		s.journal, rec, err = s.storeLoop.open(o, recoveryHandler{s, h})
		return err
	}
	if s.cfg.Simulated {
		err = open()
	} else {
		opened := make(chan error, 1)
		go s.storeLoop.run(open, opened)
		err = <-opened
	}
	return rec, err
}

// recoveryHandler is the wal.Handler and wal.PurgeHistory of a shard's recovery.
type recoveryHandler struct {
	shard       *Shard
	nextHandler wal.Handler
}

func (h recoveryHandler) Snapshot(kind wal.SnapshotKind, position uint64, data []byte) (err error) {
	if kind != wal.SnapshotDedup {
		return h.nextHandler.Snapshot(kind, position, data)
	}
	h.shard.topicIDRecycler.savedIncarnationState, err = dedupsnap.DecodeTopicIDs(data)
	if err != nil {
		return err
	}
	return h.shard.dedup.LoadSnapshot(data)
}

func (h recoveryHandler) Record(id wal.StreamID, r *wal.Record, fromJournal bool) error {
	if id.Kind != wal.Messages {
		return h.nextHandler.Record(id, r, fromJournal)
	}
	if fromJournal {
		h.shard.dedup.Replay(id, r)
	}
	return nil
}

func (h recoveryHandler) PurgedRound() wal.RoundNumber {
	return wal.RoundNumber(h.shard.topicIDRecycler.savedIncarnationState.PurgedRound)
}

func (h recoveryHandler) Purged(topic uint16) bool {
	return h.shard.topicIDRecycler.incarnationOf(topic) != 0
}

// InitFromRecovery initializes the shard's sequences from rec, the result of Open. Call it once all journals are open.
// epoch is the highest epoch found in any journal.
func (s *Shard) InitFromRecovery(epoch wal.Epoch, rec *wal.Recovery) {
	s.epoch, s.lastStoredRound = epoch, rec.Committed
	if n := len(rec.Unwritten); n > 0 {
		s.lastUnwrittenRecoveredRound = rec.Unwritten[n-1].Number
	}
	for id, last := range rec.LastSequences {
		switch id.Kind {
		case wal.Ledger:
			s.ledgerSeq = last
		case wal.Metadata:
			s.metaSeq = last
		case wal.Messages:
			p := s.partitions.ensure(id.Topic, id.Partition)
			s.partitions.memory.charge(p)
			p.lastAppendedSeq, p.lastCommittedSeq, p.lastTimestampMs = last, last, rec.LastTimes[id]
		case wal.Replica: // this stream holds the log positions of rounds, and has no sequence to restore
		}
	}
	for _, q := range rec.Quarantined {
		if q.Stream.Kind == wal.Messages {
			p := s.partitions.ensure(q.Stream.Topic, q.Stream.Partition)
			p.quarantineErrorText, p.endUnknown = quarantinedText, !q.EndKnown
		}
	}
	for _, topic := range rec.Dropped {
		s.partitions.topicsWithoutFiles.add(topic)
	}
	s.dedup.LastCommittedSeq = s.partitions.committedSequence // during recovery, all records counted as committed
	table := s.coord.RestoreIncarnations(s.id, s.topicIDRecycler.savedIncarnationState.Incarnations, rec.DedupVerified)
	s.topicIDRecycler.savedIncarnationState.Incarnations, s.storeLoop.incarnations = table, table
}

// MarkDeletedTopics makes the shard ignore the records of the topics that the metadata has deleted. lastTopic is the
// highest topic id to check. In a cluster such records may still arrive, because a catch-up's metadata snapshot can be
// newer than the rounds that follow it.
func (s *Shard) MarkDeletedTopics(lastTopic uint16) {
	isGone := func(id uint16) bool { return s.topicIDRecycler.isDeleted(id) || s.topicIDRecycler.isSuperseded(id) }
	s.dedup.DropTopics(isGone)
	for topic := range int(lastTopic) {
		if id := uint16(topic + 1); isGone(id) {
			s.partitions.markDeleted(id)
			s.storeLoop.segmentStore.KnowDeleted(id)
		}
	}
}

// WithholdDedupSnapshots keeps the shard from saving its deduplication state, and so from checkpointing. Call it if the
// table of topic incarnations is lost and cannot be restored, so that the next start does not trust an incomplete one.
func (s *Shard) WithholdDedupSnapshots() { s.topicIDRecycler.tableUnknown = true }

// RaiseNextSequence raises a partition's next sequence to the value of first, and reports whether it had been lower. If
// keep is set, the partition's existing segments stay until they are trimmed.
func (s *Shard) RaiseNextSequence(topic, partition uint16, first wal.Sequence, keep bool) (raised bool, err error) {
	p := s.partitions.ensure(topic, partition)
	if p.lastAppendedSeq+1 >= first {
		return false, nil
	}
	raise := s.storeLoop.segmentStore.Raise
	if keep {
		raise = s.storeLoop.segmentStore.RaiseKeeping
	}
	if raised, err = raise(p.stream, first); raised {
		p.lastAppendedSeq, p.lastCommittedSeq = first-1, first-1
	}
	return raised, err
}

// JoinCluster makes a recovered shard part of a cluster, at first neither leading nor following. It takes ownership of
// the rounds in rec.Pending. floor is the persisted position for replica.Log.SetFloor. The parameter unfinished is true
// if a catch-up was interrupted; the log then accepts no rounds until it is resumed. The parameter history limits the
// bytes of committed rounds that stay in memory for lagging followers.
func (s *Shard) JoinCluster(
	c *port.Cluster, rec *wal.Recovery, floor replica.Point, unfinished bool, history int64,
) error {
	points := make([]replica.Point, len(rec.Pending))
	for i, r := range rec.Pending {
		p, _ := r.Log()
		points[i] = replicaPoint(p)
	}
	log, err := replica.NewLog(c.Self, c.Nodes, replicaPoint(rec.Log.Committed), points)
	if err != nil {
		return fmt.Errorf("log %d: %w", s.id, err)
	}
	log.SetFloor(floor)
	if unfinished {
		log.Suspend()
	}
	r := &replication{
		shard: s, self: c.Self, log: log, peers: c.Peers, nodeName: c.NodeName, logger: s.log,
		history: newHistory(s, history),
	}
	r.role = newFollower(r, noLeaderRefusal)
	r.leadsDespiteDamage.Store(c.Alone())
	r.peerIDs = slices.DeleteFunc(slices.Clone(c.Nodes), func(id replica.NodeID) bool { return id == c.Self })
	r.flushLatencyEstimators = make([]flushLatencyEstimator, len(c.Nodes))
	for _, id := range r.peerIDs {
		r.ackLatencies = append(r.ackLatencies, s.publishTimer.stats.Follower(r.nodeName(id)))
	}
	// These rounds are on disk but not known to be committed. They stay in flight until a leader commits or replaces
	// them.
	for i, round := range rec.Pending {
		r.history.sealedBytes += int64(round.Bytes())
		s.inFlightRounds.Push(pendingRound{number: round.Number, repl: replicaRound{
			round: round, point: points[i], cumulativeBytes: r.history.sealedBytes,
			flushed: true, recoveredUncommitted: true,
		}})
	}
	rec.Pending = nil
	s.repl = r
	r.exposeProgress()
	return nil
}

func replicaPoint(p wal.LogPoint) replica.Point {
	return replica.Point{Epoch: replica.Epoch(p.Epoch), Index: replica.Index(p.Index)}
}
