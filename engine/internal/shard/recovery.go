package shard

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/dedupsnap"
	"github.com/mortarmq/mortarmq/engine/internal/fairqueue"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Open recovers the journal and its store. The shard takes the producer windows and message records; other snapshots
// and records go to h.
func (s *Shard) Open(o wal.OpenOptions, h wal.Handler) (rec *wal.Recovery, err error) {
	s.dir, s.journalFileBytes, s.runFileBytes = o.Store.Dir, o.Journal.FileBytes, o.Journal.Runs.FileBytes
	o.Deleted = s.topicRecycler.isDeleted
	open := func() (err error) {
		s.journal, rec, err = s.store.open(o, replayer{s, h})
		return err
	}
	if s.cfg.Stepped {
		err = open()
	} else {
		opened := make(chan error, 1)
		go s.store.run(open, opened)
		err = <-opened
	}
	return rec, err
}

// replayer is the wal.Handler and wal.PurgeHistory of a shard's recovery.
type replayer struct {
	s           *Shard
	nextHandler wal.Handler
}

func (h replayer) Snapshot(kind wal.SnapshotKind, position uint64, data []byte) (err error) {
	if kind != wal.SnapshotDedup {
		return h.nextHandler.Snapshot(kind, position, data)
	}
	h.s.topicRecycler.savedTopicIDs, err = dedupsnap.DecodeTopicIDs(data)
	if err != nil {
		return err
	}
	return h.s.dedup.Restore(data)
}

func (h replayer) Record(id wal.StreamID, r *wal.Record, fromJournal bool) error {
	if id.Kind != wal.Messages {
		return h.nextHandler.Record(id, r, fromJournal)
	}
	if fromJournal {
		h.s.dedup.Replay(id, r)
	}
	return nil
}

func (h replayer) PurgedRound() wal.RoundNumber {
	return wal.RoundNumber(h.s.topicRecycler.savedTopicIDs.PurgedRound)
}

func (h replayer) Purged(topic uint16) bool { return h.s.topicRecycler.incarnationOf(topic) != 0 }

// Restore takes over the positions that Open found, once all journals are open. epoch is the highest of all journals.
func (s *Shard) Restore(epoch wal.Epoch, rec *wal.Recovery) {
	s.epoch, s.lastHandedOverRound = epoch, rec.Committed
	if n := len(rec.Unwritten); n > 0 {
		s.lastUnwrittenRound = rec.Unwritten[n-1].Number
	}
	for id, last := range rec.LastSequences {
		switch id.Kind {
		case wal.Ledger:
			s.ledgerSeq = last
		case wal.Metadata:
			s.metaSeq = last
		case wal.Messages:
			p := s.partitionOf(id.Topic, id.Partition)
			p.lastAppendedSeq, p.lastCommittedSeq, p.lastTimestampMs = last, last, rec.LastTimes[id]
		case wal.Replica: // positions of rounds, not records
		}
	}
	for _, q := range rec.Quarantined {
		if q.Stream.Kind == wal.Messages {
			p := s.partitionOf(q.Stream.Topic, q.Stream.Partition)
			p.quarantineText, p.endUnknown = quarantinedText, !q.EndKnown
		}
	}
	for _, topic := range rec.Dropped {
		s.topicsWithoutFiles.add(topic)
	}
	s.dedup.Committed = s.committedSequence // until now, everything in the windows counted as committed
	table := s.coord.RestoreIncarnations(s.id, s.topicRecycler.savedTopicIDs.Incarnations)
	s.topicRecycler.savedTopicIDs.Incarnations, s.store.incarnations = table, table
}

// DropDeleted marks the topics up to lastTopic that the metadata has deleted. In a cluster their records may still
// arrive, because a catch-up's metadata snapshot can be newer than the rounds that follow it.
func (s *Shard) DropDeleted(lastTopic uint16) {
	s.dedup.DropTopics(s.topicRecycler.isDeleted)
	for topic := range int(lastTopic) {
		if id := uint16(topic + 1); s.topicRecycler.isDeleted(id) {
			s.deletedTopics.add(id)
			s.topicsWithoutFiles.add(id)
			s.store.store.KnowDeleted(id)
		}
	}
}

// Raise advances a partition whose next sequence is below first, so that it continues at first, and reports whether it
// did. If keep is set, its segments stay until they are trimmed.
func (s *Shard) Raise(topic, partition uint16, first wal.Sequence, keep bool) (raised bool, err error) {
	p := s.partitionOf(topic, partition)
	if p.lastAppendedSeq+1 >= first {
		return false, nil
	}
	raise := s.store.store.Raise
	if keep {
		raise = s.store.store.RaiseKeeping
	}
	if raised, err = raise(p.stream, first); raised {
		p.lastAppendedSeq, p.lastCommittedSeq = first-1, first-1
	}
	return raised, err
}

// Join makes a restored shard part of a cluster, neither leading nor following, and takes over rec.Pending. The log
// must not end before floor, and is suspended if its catch-up is unfinished. history bounds the bytes of committed
// rounds that it keeps in memory for lagging followers.
func (s *Shard) Join(c *port.Cluster, rec *wal.Recovery, floor replica.Point, unfinished bool, history int64) error {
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
		s: s, self: c.Self, log: log, peers: c.Peers, nameOf: c.Name, logger: s.log,
		notLeaderRefusal: port.Refused(protocol.CodeStaleLeaderEpoch, port.NoLeaderText), maxHistoryBytes: history,
		commitWindow: fairqueue.NewWindow(s.cfg.RoundBytes),
	}
	r.leadsDespiteDamage.Store(c.Alone())
	r.peerIDs = slices.DeleteFunc(slices.Clone(c.Nodes), func(id replica.NodeID) bool { return id == c.Self })
	r.followers, r.flushLatencies = make([]followerState, len(r.peerIDs)), make([]flushLatency, len(c.Nodes))
	for _, id := range r.peerIDs {
		r.ackTimers = append(r.ackTimers, ackTimer{ackLatencies: s.timer.stats.Follower(r.nameOf(id))})
	}
	// These rounds are on disk but not known to be committed. They stay in flight until a leader commits or replaces
	// them.
	for i, round := range rec.Pending {
		r.sealedBytes += int64(round.Bytes())
		s.inFlightRounds.Push(pendingRound{number: round.Number, repl: replicaRound{
			round: round, point: points[i], cumulativeBytes: r.sealedBytes, flushed: true, recovered: true,
		}})
	}
	rec.Pending = nil
	s.repl = r
	r.publishProgress()
	return nil
}

func replicaPoint(p wal.LogPoint) replica.Point {
	return replica.Point{Epoch: replica.Epoch(p.Epoch), Index: replica.Index(p.Index)}
}
