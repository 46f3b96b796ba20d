package shard

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/wal"
)

// Ports returns the interfaces through which the coordinator uses the journals and the stores. The caller may fill in
// the set's elements after this call. The callback trimmed is called whenever a trim is requested, before the store
// carries it out.
func (set Set) Ports(
	place port.Placement, trimmed func(id wal.StreamID, incarnation uint64, first wal.Sequence),
) (port.Log, port.Store) {
	return &journalPort{set, place}, &storePort{set, place, trimmed}
}

// journalPort implements port.Log and its optional interfaces.
type journalPort struct {
	shards           Set
	shardOfPartition port.Placement
}

func (j *journalPort) ProposeMetadata(id uint64, value []byte) error {
	return j.shards[0].proposalIntake.queueRecord(newRecordProposal(wal.Metadata, id, value))
}

func (j *journalPort) ProposeLedger(journal int, id uint64, value []byte) error {
	return j.shards[journal].proposalIntake.queueRecord(newRecordProposal(wal.Ledger, id, value))
}

func (j *journalPort) ProposeUnawaited(journal int, id uint64, value []byte) error {
	p := newRecordProposal(wal.Ledger, id, value)
	p.isUnawaited = true
	return j.shards[journal].proposalIntake.queueRecord(p)
}

func (j *journalPort) ProposeDeferrable(journal int, id uint64, value []byte) error {
	return j.shards[journal].proposalIntake.holdRecord(id, value)
}

func (j *journalPort) ReleaseDeferred(journal int) {
	j.shards[journal].proposalIntake.releaseHeld()
}

func (j *journalPort) ProposeMessage(topic, partition uint16, id uint64, key, head, value []byte) error {
	s := j.shards[j.shardOfPartition(topic, partition)]
	rec := wal.Record{Key: key, Value: value}
	return s.proposalIntake.queueMessage(partitionStream(topic, partition), id, head, &rec)
}

func (j *journalPort) ProposeRecord(topic, partition uint16, id uint64, rec *wal.Record) error {
	return j.shards[j.shardOfPartition(topic, partition)].proposalIntake.queueMessage(
		partitionStream(topic, partition), id, nil, rec,
	)
}

func (j *journalPort) ProposeWrite(journal int, w *port.Write) bool {
	return j.shards[journal].inbox.PushQuietly(inboxMessage{kind: msgAtomicWrite, write: w})
}

func (j *journalPort) Flush() {
	for journal := range j.shards {
		j.FlushJournal(journal)
	}
}

// FlushJournal makes a shard handle what was proposed. If possible it runs the shard's turn inline, on the calling
// coordinator's or delivery loop's thread. Otherwise it wakes the shard.
func (j *journalPort) FlushJournal(journal int) {
	if s := j.shards[journal]; s.coord.Streaming() {
		s.inbox.Nudge()
	} else if s.runInline() {
		s.coord.NudgeJournal(journal)
	}
}

// storePort implements port.Store and coord.Recycler.
type storePort struct {
	shards           Set
	shardOfPartition port.Placement
	onTrim           func(wal.StreamID, uint64, wal.Sequence)
}

func (x *storePort) Read(journal int, req *wal.ReadRequest) { x.shards[journal].Read(req) }

func (x *storePort) SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte) {
	x.shards[journal].storeLoop.saveSnapshot(kind, position, data)
}

func (x *storePort) Expire(journal int, e *wal.Expiry) {
	x.shards[journal].storeLoop.inbox.Push(storeMessage{kind: storeExpire, expiry: e})
}

func (x *storePort) Trim(topic, partition uint16, first wal.Sequence) {
	s, id := x.shards[x.shardOfPartition(topic, partition)], partitionStream(topic, partition)
	inc := s.coord.Incarnation(topic)
	x.onTrim(id, inc, first)
	s.storeLoop.post(func() { s.storeLoop.trim(id, inc, first) })
}

// KeepUntilFlushed implements port.CopyKeeper.
func (x *storePort) KeepUntilFlushed(topic, partition uint16, from, to wal.Sequence) {
	s := x.shards[x.shardOfPartition(topic, partition)]
	inc := s.coord.Incarnation(topic)
	s.storeLoop.post(func() {
		if inc == s.storeLoop.incarnations.Of(topic) {
			s.storeLoop.segmentStore.KeepUntilFlushed(partitionStream(topic, partition), from, to)
		}
	})
}

func (x *storePort) DropTopic(topic uint16) {
	for journal, s := range x.shards {
		x.DropIncarnation(journal, topic, s.coord.Incarnation(topic))
	}
}

// DropIncarnation drops a deleted topic from one journal. The shard and the store each check the incarnation, because
// either may already have switched to a newer topic with the same id.
func (x *storePort) DropIncarnation(journal int, topic uint16, inc uint64) {
	s := x.shards[journal]
	s.post(func() {
		if inc >= s.topicIDRecycler.incarnationOf(topic) {
			s.dropTopicState(topic)
		}
	})
	s.storeLoop.post(func() { s.storeLoop.dropTopic(topic, inc) })
}

func (x *storePort) Announce(table incarnation.Table) {
	for _, s := range x.shards {
		s.post(func() { s.topicIDRecycler.startAnnouncement(table) })
	}
}

// Read queues a read of the segments. It reports false, and req.Done is not called, if the store has closed.
func (s *Shard) Read(req *wal.ReadRequest) bool {
	return s.storeLoop.inbox.Push(storeMessage{kind: storeRead, read: req})
}
