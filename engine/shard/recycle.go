package shard

import (
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// topicIDRecycler lets a shard reuse the ids of deleted topics. It belongs to the shard's goroutine.
//
// Records carry only a topic's id, so each journal keeps a table of the incarnations that its records belong to. The
// table is saved in the dedup snapshot. To adopt another table, the journal purges the ids whose incarnations differ,
// saves the table, and only then accepts records under those ids. That happens in three places:
//
//   - The leader adopts the metadata's table and appends it to the log as a control record. The coordinator gives out
//     the ids once that record is committed in every journal.
//   - A follower adopts the table in a control record before it writes that round.
//   - A follower that catches up in bulk adopts its source's table before it takes anything else.
//
// Each journal therefore switches at one place in its own log, however far the metadata is ahead of it or behind it.
type topicIDRecycler struct {
	shard                 *Shard
	savedIncarnationState dedupsnap.TopicIDs
	// adoptingTable is set while the store purges the old topics or saves the new table.
	adoptingTable bool
	// tableUnknown is set by Shard.WithholdDedupSnapshots.
	tableUnknown bool

	// Only the leader uses these fields. To announce a table is to adopt it and append it to the log as a control
	// record. awaitedRound is the round whose commit ends the current phase.
	tableToAnnounce incarnation.Table
	phase           announcePhase
	awaitedRound    wal.RoundNumber
}

type announcePhase uint8

const (
	announceIdle       announcePhase = iota
	announceDraining                 // rounds that may hold records of the old topics are in flight
	announceAdopting                 // the journal adopts the table; ends when the control record is appended
	announceCommitting               // the control record is not committed yet
)

// incarnationOf returns the incarnation that the journal's records under an id belong to.
func (r *topicIDRecycler) incarnationOf(topic uint16) uint64 {
	return r.savedIncarnationState.Incarnations.Of(topic)
}

// tryAdoptTable starts to switch the journal to a new table of topic incarnations, and reports whether the switch is
// complete. The caller repeats the call until it returns true. The store must have every record of the old topics
// before the first call.
func (r *topicIDRecycler) tryAdoptTable(table incarnation.Table) bool {
	if r.adoptingTable || r.savedIncarnationState.Incarnations.Equal(table) {
		return !r.adoptingTable
	}
	s, ids := r.shard, r.savedIncarnationState.Incarnations.Diff(table)
	r.adoptingTable = true
	s.dropTopicState(ids...)
	s.storeLoop.post(func() {
		s.storeLoop.segmentStore.Purge(ids, func(round wal.RoundNumber) {
			s.post(func() { r.saveTable(table, ids, round) })
		})
	})
	return false
}

// saveTable is called once the old topics with the given ids are purged. It makes the table durable, and then lets the
// ids accept new records.
func (r *topicIDRecycler) saveTable(table incarnation.Table, ids []uint16, purged wal.RoundNumber) {
	s := r.shard
	r.savedIncarnationState = dedupsnap.TopicIDs{Incarnations: table, PurgedRound: uint64(purged)}
	s.saveDedupSnapshot(max(s.lastStoredRound, purged))
	s.storeLoop.post(func() {
		s.storeLoop.segmentStore.Revive(func() {
			s.storeLoop.incarnations = table
			s.post(func() { r.reopenIDs(ids) })
		})
	})
}

func (r *topicIDRecycler) reopenIDs(ids []uint16) {
	s := r.shard
	for _, id := range ids {
		s.partitions.reopen(id)
		s.publishTimer.stats.Topics.Forget(id) // publishes that were in flight at the deletion may have been timed
	}
	r.adoptingTable = false
	s.coord.IncarnationsAdopted(s.id, r.savedIncarnationState.Incarnations)
	s.log.Debug("topic ids are ready for reuse in this journal", logevent.IDsRecycled.Attr(), "ids", len(ids))
}

// startAnnouncement makes the leader begin to adopt a new table of topic incarnations and to replicate it. The shard
// has already dropped the deleted topics, so rounds after the current one hold none of their records.
func (r *topicIDRecycler) startAnnouncement(table incarnation.Table) {
	r.tableToAnnounce, r.phase, r.awaitedRound = table, announceDraining, newestRoundNumber(r.shard.journal)
}

// advanceAnnouncement continues the work that startAnnouncement began, through as many phases as it can without
// waiting.
func (r *topicIDRecycler) advanceAnnouncement() {
	s := r.shard
	if r.phase == announceIdle || s.failure.Load() != nil || (s.repl != nil && !s.repl.leads()) {
		r.phase = announceIdle
		return
	}
	if r.phase == announceDraining && r.awaitedRoundCommitted() {
		r.phase = announceAdopting
	}
	if r.phase == announceAdopting && r.tryAdoptTable(r.tableToAnnounce) {
		rec := wal.Record{Sequence: 1, TimestampMs: s.cfg.WallMs(), LeaderEpoch: s.epoch,
			Value: r.tableToAnnounce.Append(nil)}
		if err := s.journal.Append(wal.ControlStream(), &rec); err != nil {
			s.handleAppendError(err)
			return
		}
		r.phase, r.awaitedRound = announceCommitting, newestRoundNumber(r.shard.journal)
	}
	if r.phase == announceCommitting && r.awaitedRoundCommitted() {
		r.phase = announceIdle
		s.coord.IncarnationsCommitted()
	}
}

// awaitedRoundCommitted reports whether the rounds up to r.awaitedRound have gone to the store.
func (r *topicIDRecycler) awaitedRoundCommitted() bool {
	s := r.shard
	return s.journal.NextRound() > r.awaitedRound &&
		(s.inFlightRounds.Len() == 0 || s.inFlightRounds.Front().number > r.awaitedRound)
}

// mustAdoptTableFirst reports whether the round that was just received from another node must wait before it is
// written. It must wait if it announces a newer table of topic incarnations, until the journal has adopted that table.
// This call starts the adoption. prev is the log position before the round.
func (r *topicIDRecycler) mustAdoptTableFirst(prev replica.Point) bool {
	s := r.shard
	data := s.journal.GatheredRecords(wal.ControlStream())
	if data == nil || mutant.Is("announcement-ignored") {
		return false
	}
	var record wal.Record
	wal.PeekRecord(data, &record)
	table, _, err := incarnation.Decode(record.Value)
	if err != nil {
		s.fail(err)
		return true
	}
	if r.adoptingTable || table.Newest() <= r.savedIncarnationState.Incarnations.Newest() {
		return r.adoptingTable
	}
	// The old topics' records were all committed when the round was sealed. Apply the round's commit index, so that
	// those records reach the store before their topics are purged.
	commit := replica.Index(s.journal.GatheredPosition().Commit)
	if !s.repl.log.LearnCommit(prev, commit) {
		return false // the log will refuse the round
	}
	s.repl.advanceCommit()
	return (s.inFlightRounds.Len() > 0 && s.inFlightRounds.Front().repl.point.Index <= commit) ||
		!r.tryAdoptTable(table)
}

// isDeleted reports, during recovery, whether the journal's records under an id belong to a deleted topic.
func (r *topicIDRecycler) isDeleted(topic uint16) bool {
	return r.shard.coord.IncarnationDeleted(topic, r.incarnationOf(topic))
}

// isSuperseded reports, during recovery, whether the metadata has a later incarnation of an id than the journal.
func (r *topicIDRecycler) isSuperseded(topic uint16) bool {
	return r.shard.coord.IncarnationSuperseded(topic, r.incarnationOf(topic))
}
