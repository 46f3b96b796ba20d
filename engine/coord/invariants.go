package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/wal"
)

// segmentDeletion is one deletion of a partition's oldest segments. Its methods are the only callers of Store.Trim.
// They first check that the deletion is safe, and stop the node if it is not.
//
// The checks restate the rules of package trim independently of the code that applies those rules. They verify only
// that the deletion follows from the node's state. They do not verify the state itself, because a lost journal or a
// peer can leave any state behind without a bug on this node.
type segmentDeletion struct {
	trims     *localTrims
	topic     *metadata.Topic
	partition uint16
	// firstKept is the first sequence that the segments keep.
	firstKept wal.Sequence
}

// deleteForCommittedTrim deletes segments for a trim that is committed in this node's own journals. s is the
// partition's trim state.
func (d segmentDeletion) deleteForCommittedTrim(s trim.State) {
	l := d.trims
	if !l.topicIDs.journalHasSameIncarnation(d.topic.ID, d.partition) {
		d.failInvariant("coord.trim_matches_incarnation", s)
	}
	if l.opts.hasNoPeers() && d.firstKept > s.LogStart &&
		l.salvage.lostBefore[l.partitionKey(d.topic, d.partition)] != 0 {
		d.failInvariant("coord.trim_spares_salvage", s)
	}
	d.assertDeletableBefore(d.firstKept, s)
	d.keepUntilParcelsFlushed(s, s.FirstToKeepWithoutParcels())
	l.store.Trim(d.topic.ID, d.partition, d.firstKept)
}

// deleteOnLeaderReport deletes a follower's segments because the leader has reported that it removed the messages in
// [from, d.firstKept). Only a prefix of a partition can be deleted, so any earlier messages go too. The node stops
// unless its own journals allow deleting those earlier messages.
func (d segmentDeletion) deleteOnLeaderReport(from wal.Sequence) {
	l := d.trims
	s, discardedBefore := l.stateCorrectedForLosses(d.topic, d.partition), d.firstKept
	if from > 1 {
		d.assertDeletableBefore(from, s)
		discardedBefore = s.FirstToKeepWithoutParcels()
	}
	if !l.nodeStatus.isFollower {
		d.failInvariant("coord.only_follower_trims_early", from)
	}
	d.keepUntilParcelsFlushed(s, discardedBefore)
	l.store.Trim(d.topic.ID, d.partition, d.firstKept)
}

// keepUntilParcelsFlushed makes the store postpone the deletion of copied messages while only the journal has their
// parcels. If that journal were lost, nothing would show that the messages ever existed. The messages before
// discardedBefore need no parcels.
//
// A hidden topic is exempt, because a purge must free its space on a full disk. If a moved parcel is lost, its earlier
// row remains, so lossReport finds it.
func (d segmentDeletion) keepUntilParcelsFlushed(s trim.State, discardedBefore wal.Sequence) {
	l := d.trims
	keeper, ok := l.store.(port.CopyKeeper)
	if !ok || delivery.IsHiddenTopic(d.topic.Name) || (!s.HasPlan() && s.ReleasedBefore == 0) {
		return
	}
	copiedBefore := l.firstToKeep(d.topic, d.partition, s)
	if !d.topic.Settings.Compacted() {
		copiedBefore = min(copiedBefore, l.loopPauser.ensurePaused().DelayedCopiesEnd(d.topic.ID, d.partition))
	}
	keeper.KeepUntilFlushed(d.topic.ID, d.partition, discardedBefore, copiedBefore)
}

// deleteParcelsOnLeaderReport is deleteOnLeaderReport for a hidden topic, whose records are parcels. It checks that
// none of the deleted parcels is still needed. removedBefore has, for each partition that owns parcels, the sequence
// before which the leader has removed all messages.
func (d segmentDeletion) deleteParcelsOnLeaderReport(removedBefore map[trim.Key]wal.Sequence) {
	l := d.trims
	for row := range l.loopPauser.ensurePaused().ParcelRows(l.journalOf(d.topic.ID, d.partition), d.topic.Name) {
		if row.RecordSeq < d.firstKept && row.Last >= removedBefore[parcelSourcePartition(row)] &&
			l.topicOf(parcelSourcePartition(row)) != nil {
			d.failInvariant("coord.trim_spares_replacements", row)
		}
	}
	d.deleteOnLeaderReport(1)
}

// assertDeletableBefore stops the node unless the segments before sequence end may be deleted. Their messages must
// either be meant to be discarded, or have been copied to parcels that this node holds.
func (d segmentDeletion) assertDeletableBefore(end wal.Sequence, s trim.State) {
	l := d.trims
	isFollower, journal := l.nodeStatus.isFollower, &l.journalTrimStates[l.journalOf(d.topic.ID, d.partition)]
	hasNoPlan := s.CommittedFirstSeq > s.PreviousFirstSeq && s.CommittedFirstSeq != s.TargetFirstSeq
	leaderCompletesTrim := !isFollower && (s.PreparedFirstSeq == s.CommittedFirstSeq || !l.opts.hasNoPeers())
	switch {
	case isFollower && l.metadataAheadOfPlans:
		d.failInvariant("coord.trim_after_plan", s)
	// the messages need no parcels
	case end <= max(s.LogStart, s.UnconditionalFirstSeq), hasNoPlan && end <= s.CommittedFirstSeq:
	case end > s.CommittedFirstSeq && (isFollower || end > s.ReleasedBefore):
		d.failInvariant("coord.trim_is_committed", s)
	case end > s.ReleasedBefore && !leaderCompletesTrim:
		d.failInvariant("coord.trim_has_receipt", s)
	case isFollower && (journal.catchingUp || !journal.hasAllParcelRecords):
		d.failInvariant("coord.follower_holds_replacements", s)
	}
}

func (d segmentDeletion) failInvariant(name string, basis any) {
	invariant.Fail(name, "topic", d.topic.ID, "partition", d.partition, "first", d.firstKept, "basis", basis)
}
